"""Runs the scripts of docs/off-site.md with restic and a local repository, while an application writes."""

import json
import os
import re
import shutil
import signal
import subprocess
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

import strandline
from strandline import Event

PAGE = (Path(__file__).parents[2] / "docs/off-site.md").read_text()
SCRIPTS = dict(re.findall(r"```sh\n# (.*?)\n(.*?)```", PAGE, re.DOTALL))
UNITS = dict(re.findall(r"```ini\n# (.*?)\n(.*?)```", PAGE, re.DOTALL))
NAMES = ["orders", "invoices", "mails"]


def run(script, *arguments):
    return subprocess.call(["sh", "-ec", SCRIPTS.get(script, script), "sh", *arguments])


def sell(data, is_over=lambda: True, size=0):
    journals = [strandline.open(data, name=name) for name in NAMES]
    while [journal.append(Event("t", "/s", os.urandom(size))) for journal in journals] and not is_over():
        time.sleep(0.002)


def counts(data):
    return [len(strandline.open(data, name=name).select()) for name in NAMES]


def kill_an_upload(locks):
    slow = 'restic() { command restic --limit-upload 1 "$@"; }\n'
    with subprocess.Popen(["sh", "-c", slow + SCRIPTS["Upload"], "sh", "quick"], start_new_session=True) as upload:
        while not any(locks.glob("?" * 64)):
            assert upload.poll() is None
            time.sleep(0.01)
        # The shell waits for restic, so no zombie keeps the lock alive.
        os.kill(int(Path(f"/proc/{upload.pid}/task/{upload.pid}/children").read_text()), signal.SIGKILL)
    assert upload.returncode and any(locks.iterdir())


def snapshots():
    listed = subprocess.check_output(["restic", "snapshots", "--no-lock", "--json"])
    return {snapshot["id"] for snapshot in json.loads(listed)}


@pytest.fixture
def machine(tmp_path, monkeypatch):
    machine = tmp_path / "machine"
    monkeypatch.setenv("DATA", str(machine / "data"))
    monkeypatch.setenv("COPY", str(machine / "copy"))
    monkeypatch.setenv("RESTIC_CACHE_DIR", str(machine / "cache"))
    monkeypatch.setenv("RESTIC_REPOSITORY", str(tmp_path / "repository"))
    monkeypatch.setenv("RESTIC_PASSWORD", "secret")
    return machine


def test_the_check_fails_if_the_repository_is_corrupt_or_the_snapshot_is_incomplete(machine, tmp_path):
    sell(machine / "data", size=1 << 20)
    assert [run("Set up"), run("Upload"), run("Check")] == [0, 0, 0]
    # One pack has the events. Another has the list of files, which restic also keeps in its cache.
    packs = list(tmp_path.glob("repository/data/*/*"))
    assert len(packs) >= 2
    for pack in packs:
        sound = pack.read_bytes()
        corrupt = bytearray(sound)
        corrupt[len(sound) // 2] ^= 1
        pack.chmod(0o600)
        pack.write_bytes(corrupt)
        assert run("Check") != 0
        pack.write_bytes(sound)
    assert run('cd "$COPY" && restic backup --host shop --tag quick --exclude "mails*" .') == 0
    assert run("Check", "quick") == 0 != run("Check")


def test_the_scripts_ignore_snapshots_of_other_hosts_paths_and_tags(machine):
    sell(machine / "data")
    assert run("Set up") == 0

    def upload_others(*flags):
        for place, host, tags in ("copy", "office", "quick,all"), ("data", "shop", "quick,all"), ("copy", "shop", "x"):
            command = ["restic", "backup", "--host", host, "--tag", tags, "--exclude", "mails*", *flags, "."]
            subprocess.check_call(command, cwd=machine / place)

    upload_others("--time", "2020-01-01 08:00:00")
    upload_others("--time", "2020-01-01 09:00:00")
    upload_others("--time", "2200-01-01 00:00:00")
    others = snapshots()
    assert run("Check", "quick") != 0
    assert [run("Upload"), run("Check")] == [0, 0]
    assert others < snapshots()
    shutil.rmtree(machine)
    assert run("Recover") == 0
    assert counts(machine / "data") == [1, 1, 1]


def test_each_service_has_a_timeout_and_no_timer_uses_local_time():
    for name in "shop-upload", "shop-verify":
        assert "\nTimeoutStartSec=" in UNITS[f"{name}.service"]
        for calendar in re.findall("OnCalendar=(.*)", UNITS[f"{name}.timer"]):
            assert calendar.endswith(" UTC")


def test_a_lost_machine_recovers_a_consistent_state(machine, tmp_path):
    data = machine / "data"
    locks = tmp_path / "repository/locks"
    is_over = threading.Event()
    sell(data)
    assert run("Set up") == 0 != run("Check")
    assert run('cd "$COPY" && restic backup --host shop --tag quick,all --time "2020-01-01 00:00:00" .') == 0
    assert run("Check") != 0
    sell(data, size=1 << 20)
    with ThreadPoolExecutor() as pool:
        selling = pool.submit(sell, data, is_over.is_set)
        try:
            kill_an_upload(locks)
            uploaded = min(counts(data))
            assert run("Upload", "quick") == 0 != run("Check")
            assert [run("Upload", "all"), run("Check")] == [0, 0]
        finally:
            is_over.set()
        selling.result()
    sell(data, size=1 << 20)
    kill_an_upload(locks)
    assert run("Check") == 0

    for lost in data, machine:
        shutil.rmtree(lost)
        sell(data)
        assert run("Upload", "quick") != 0
        assert run("Upload", "all") != 0
    shutil.rmtree(machine)
    assert run("Recover") == 0
    orders, invoices, mails = counts(data)
    assert mails + 1 >= orders >= invoices >= mails >= uploaded > 1
    sell(data)
    with ThreadPoolExecutor() as pool:
        assert list(pool.map(run, ["Upload"] * 2, ["quick", "all"])) == [0, 0]
