"""Runs the scripts of packaging/off-site with restic and a local repository, while an application writes."""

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
from off_site import FILES, install, wrap
from reader import page
from test_erasure_guide import block

import strandline
from strandline import Event

SCRIPTS = {
    "Set up": block("Set up", "off-site.md"),
    "Upload": 'off-site-upload "$@"',
    "Check": 'off-site-check "$@"',
    "Recover": block("Recover", "off-site.md"),
}
UNITS = {file.name: file.read_text() for file in FILES.glob("*@.*")}
NAMES = ["orders", "invoices", "mails"]


def run(script, *arguments):
    return subprocess.call(["sh", "-ec", SCRIPTS.get(script, script), "sh", *arguments])


def sell(data, is_over=lambda: True, size=0):
    data.parent.mkdir(exist_ok=True)
    journals = [strandline.open(data, name=name) for name in NAMES]
    while [journal.append(Event("t", "/s", os.urandom(size))) for journal in journals] and not is_over():
        time.sleep(0.002)


def counts(data):
    return [len(strandline.open(data, name=name).select()) for name in NAMES]


def kill_an_upload(locks):
    slow = 'restic() { exec restic --limit-upload 1 "$@"; }\n'
    earlier = set(locks.iterdir())
    with subprocess.Popen(["sh", "-c", slow + ". off-site-upload", "sh", "quick"], start_new_session=True) as upload:
        while not set(locks.glob("?" * 64)) - earlier:
            assert upload.poll() is None
            time.sleep(0.01)
        os.kill(int(Path(f"/proc/{upload.pid}/task/{upload.pid}/children").read_text()), signal.SIGKILL)
    assert upload.returncode and set(locks.iterdir()) > earlier


def snapshots():
    listed = subprocess.check_output(["restic", "snapshots", "--no-lock", "--json"])
    return {snapshot["id"] for snapshot in json.loads(listed)}


@pytest.fixture
def machine(tmp_path, monkeypatch):
    machine = tmp_path / "machine"
    install(tmp_path, machine, monkeypatch)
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
    assert run('cd "$COPY" && restic backup --host shop --tag quick --exclude "mails*.seg" .') == 0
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
    for name in "off-site-upload@", "off-site-verify@":
        assert "\nTimeoutStartSec=" in UNITS[f"{name}.service"]
        for calendar in re.findall("OnCalendar=(.*)", UNITS[f"{name}.timer"]):
            assert calendar.endswith(" UTC")


def test_the_timers_of_the_guide_make_both_kinds_of_upload_as_the_given_user(machine, tmp_path):
    sell(machine / "data")
    assert run("Set up") == 0
    (timers,) = set(re.findall("systemctl enable --now (.*)", page("off-site.md")))
    for timer in timers.split():
        name = timer.removesuffix("shop.timer")
        assert (tmp_path / f"etc/systemd/system/{name}.timer").exists()
        service = (tmp_path / f"etc/systemd/system/{name}.service").read_text()
        assert "\nUser=%i\nEnvironmentFile=/etc/off-site.env\n" in service
        (command,) = re.findall("ExecStart=(.*)", service)
        assert run(f"{tmp_path}{command}") == 0
    assert run('restic snapshots --json | jq -e \'map(.tags[0]) == ["quick", "all"]\'') == 0


def upload_at(when):
    """Adds a verified snapshot with an earlier time, and returns a set with its id."""
    before = snapshots()
    moment = subprocess.check_output(["date", "-d", when, "+%F %T"], text=True).strip()
    command = ["restic", "backup", "--host", os.environ["SNAPSHOT_HOST"], "--tag", "all", "--time", moment, "."]
    subprocess.check_call(command, cwd=os.environ["COPY"])
    return snapshots() - before


def test_the_scripts_follow_changed_settings(machine, monkeypatch):
    monkeypatch.setenv("SNAPSHOT_HOST", "the office")
    monkeypatch.setenv("KEEP_VERIFIED", "--keep-last 2")
    sell(machine / "data")
    assert run("Set up") == 0
    oldest = upload_at("3 days ago")
    kept = upload_at("2 days ago")
    assert run('MAX_AGE="3 days" off-site-check quick') != 0
    assert run('MAX_VERIFIED_AGE="3 days" off-site-check quick') != 0
    assert run('MAX_AGE="3 days" MAX_VERIFIED_AGE="3 days" off-site-check quick') == 0
    assert [run("Upload"), run("Check")] == [0, 0]
    assert snapshots() & (oldest | kept) == kept
    assert run("MAX_AGE=nonsense off-site-check quick") != 0
    earlier = snapshots()
    assert run("DATA=missing off-site-forget --yes") != 0
    assert snapshots() == earlier
    assert run("off-site-forget --yes") == 0
    assert len(snapshots()) == 2
    assert not snapshots() & earlier
    shutil.rmtree(machine)
    assert run("Recover") == 0


def end_backups_with(code, folder, monkeypatch):
    """Lets each `strandline backup` make its copy, and then exit with this code."""
    wrap("strandline", f'real "$@"\n[ "$1" != backup ] || exit {code}', folder, monkeypatch)


@pytest.mark.parametrize("command", ["off-site-upload", "off-site-upload quick", "off-site-forget --yes"])
def test_a_node_that_may_be_behind_is_uploaded_but_fails_and_deletes_nothing(machine, tmp_path, monkeypatch, command):
    monkeypatch.setenv("KEEP_VERIFIED", "--keep-last 1")
    sell(machine / "data")
    assert run("Set up") == 0
    earlier = upload_at("2 days ago")
    sell(machine / "data")
    end_backups_with(3, tmp_path, monkeypatch)
    failed = subprocess.run(command.split(), capture_output=True, text=True, check=False)
    assert failed.returncode == 3
    assert "is uploaded, but this cluster node is not known to be current" in failed.stderr
    assert snapshots() > earlier
    shutil.rmtree(machine)
    assert run("Recover") == 0
    assert counts(machine / "data") == [2, 2, 2]


@pytest.mark.parametrize("code", [1, 2])
def test_nothing_is_uploaded_after_any_other_failure_of_the_backup(machine, tmp_path, monkeypatch, code):
    sell(machine / "data")
    assert run("Set up") == 0
    end_backups_with(code, tmp_path, monkeypatch)
    assert run("Upload") == code
    assert not snapshots()


def test_no_snapshot_is_forgotten_if_the_repository_is_corrupt(machine, tmp_path, monkeypatch):
    monkeypatch.setenv("KEEP_VERIFIED", "--keep-last 1")
    sell(machine / "data", size=1 << 20)
    assert run("Set up") == 0
    earlier = upload_at("2 days ago") | upload_at("1 day ago")
    pack = max(tmp_path.glob("repository/data/*/*"), key=lambda pack: pack.stat().st_size)
    corrupt = bytearray(pack.read_bytes())
    corrupt[len(corrupt) // 2] ^= 1
    pack.chmod(0o600)
    pack.write_bytes(corrupt)
    assert run("off-site-forget --yes") != 0
    assert snapshots() > earlier


def test_a_wrong_argument_or_a_missing_setting_changes_no_snapshot(machine):
    sell(machine / "data")
    assert run("Set up") == 0
    before = upload_at("2 days ago") | upload_at("1 day ago")
    assert run("off-site-forget") == 2
    for script, arguments in ("upload", ""), ("check", ""), ("recover", ""), ("forget", "--yes"):
        assert run(f"off-site-{script} --help") == 2
        # To restic, an empty filter would match the snapshots of other stores too.
        for setting in "SNAPSHOT_HOST", "COPY":
            command = f"{setting}= off-site-{script} {arguments}"
            refused = subprocess.run(command, shell=True, capture_output=True, text=True, check=False)
            assert refused.returncode and f"{setting}: not set" in refused.stderr
    assert snapshots() == before


def test_a_recovery_keeps_an_existing_copy_and_can_skip_the_quick_snapshots(machine):
    sell(machine / "data")
    assert [run("Set up"), run("Upload")] == [0, 0]
    sell(machine / "data")
    assert run("Upload", "quick") == 0
    shutil.rmtree(machine / "data")
    assert run("off-site-recover verified") == 1
    assert run('strandline export "$COPY" --journal mails | jq -se "length == 2"') == 0
    shutil.rmtree(machine)
    assert run("off-site-recover verified") == 0
    assert counts(machine / "data") == [1, 1, 1]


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
