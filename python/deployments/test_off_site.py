"""Runs the scripts of docs/off-site.md with restic and a local repository, while an application writes."""

import os
import re
import shutil
import signal
import subprocess
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import strandline
from strandline import Event

PAGE = (Path(__file__).parents[2] / "docs/off-site.md").read_text()
SCRIPTS = dict(re.findall(r"```sh\n# (.*?)\n(.*?)```", PAGE, re.DOTALL))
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


def test_a_lost_machine_recovers_a_consistent_state(tmp_path, monkeypatch):
    machine, locks, is_over = tmp_path / "machine", tmp_path / "repository/locks", threading.Event()
    settings = {"DATA": (data := machine / "data"), "COPY": machine / "copy", "RESTIC_CACHE_DIR": machine / "cache"}
    for name, value in (settings | {"RESTIC_REPOSITORY": locks.parent, "RESTIC_PASSWORD": "secret"}).items():
        monkeypatch.setenv(name, str(value))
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
