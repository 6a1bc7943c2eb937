"""Runs the off-site scripts with wrong clocks, outdated machines, the scripts of 0.7.0 and leftover locks."""

import json
import os
import shutil
import subprocess

import pytest
from off_site import install, wrap
from reader import ROOT
from test_off_site import counts, kill_an_upload, run, sell, snapshots

import strandline
from strandline import Event

FUTURE = "2200-01-01 00:00:00"
PAST = "2020-01-01 00:00:00"
# With these variables, restic gives a wrong time to a snapshot or a lock, or ignores a deletion.
RESTIC = """
case $1 in
  backup) real "$@" ${CLOCK:+--time "$CLOCK"} ;;
  cat) real "$@" | jq ".time = ${LOCK_TIME:-.time}" ;;
  forget) [ -n "$IGNORES_FORGET" ] || real "$@" ;;
  *) real "$@" ;;
esac
"""


@pytest.fixture
def machine(tmp_path, monkeypatch):
    """A machine with one event in each journal, a local copy and an empty repository."""
    machine = tmp_path / "machine"
    install(tmp_path, machine, monkeypatch)
    sell(machine / "data")
    assert run("Set up") == 0
    return machine


@pytest.fixture
def odd_restic(tmp_path, monkeypatch):
    wrap("restic", RESTIC, tmp_path, monkeypatch)


@pytest.fixture
def released_upload(tmp_path):
    script = subprocess.check_output(["git", "show", "d448f9c3:packaging/off-site/off-site-upload"], cwd=ROOT)
    (tmp_path / "released-upload").write_bytes(script)
    return f"sh {tmp_path}/released-upload"


def error_of(command):
    failed = subprocess.run(["sh", "-ec", command], capture_output=True, text=True, check=False)
    assert failed.returncode == 1, failed.stderr
    return failed.stderr


def recover(machine, kind=""):
    shutil.rmtree(machine, ignore_errors=True)
    assert run(f"off-site-recover {kind}") == 0
    return counts(machine / "data")


@pytest.mark.usefixtures("odd_restic")
def test_wrong_clocks_neither_hide_nor_delete_the_newest_events(machine, monkeypatch):
    monkeypatch.setenv("KEEP_VERIFIED", "--keep-last 1")
    assert run(f'CLOCK="{FUTURE}" off-site-upload') == 0
    assert "further in the future than MAX_AGE" in error_of("off-site-check quick")
    sell(machine / "data")
    assert run(f'CLOCK="{PAST}" off-site-upload') == 0
    assert "older than MAX_AGE" in error_of("off-site-check quick")
    assert recover(machine, "verified") == [2, 2, 2]
    assert [run("Upload"), run("Check")] == [0, 0]


def test_a_replaced_machine_cannot_hide_its_successor_with_either_script(machine, tmp_path, released_upload):
    assert run("Upload") == 0
    replaced = machine.rename(tmp_path / "replaced")
    recover(machine)
    sell(machine / "data")
    assert run("Upload", "quick") == 0

    shutil.rmtree(machine)
    replaced.rename(machine)
    for _ in range(3):
        sell(machine / "data")
    before = snapshots()
    assert "has newer events or a newer history" in error_of("off-site-upload")
    assert snapshots() == before
    assert run(f"{released_upload} quick") == 0
    assert recover(machine) == [2, 2, 2]


def test_a_restore_to_an_earlier_event_wins_even_before_a_program_opens_it(machine):
    shutil.rmtree(machine)
    machine.mkdir()
    with strandline.open(machine / "data") as journal:
        for _ in range(5):
            journal.append(Event("t", "/s", b""))
    assert run('strandline backup "$DATA" --to "$COPY" && off-site-upload') == 0
    assert run('rm -r "$DATA" && strandline restore "$COPY" --to "$DATA" --until 2 && rm -r "$COPY"') == 0
    assert run('strandline backup "$DATA" --to "$COPY" && off-site-upload quick') == 0
    shutil.rmtree(machine)
    assert run("Recover") == 0
    with strandline.open(machine / "data") as journal:
        assert len(journal.select()) == 2
    assert run("Upload", "quick") == 0


def test_another_node_can_upload_but_cannot_undo_a_restore_of_its_cluster(machine):
    def become(node):
        shutil.rmtree(machine)
        shutil.copytree(ROOT / "tests/releases/data/d448f9c3" / node, machine / "data")
        assert run('strandline backup "$DATA" --to "$COPY"') == 3

    for node in "node-1", "node-0":
        become(node)
        assert run("Upload", "quick") == 3
    assert run('rm -r "$DATA" && strandline restore "$COPY" --to "$DATA" --until 2 && rm -r "$COPY"') == 0
    assert run('strandline backup "$DATA" --to "$COPY"') == 3
    assert run("off-site-upload quick") == 3
    become("node-1")
    assert "a newer history" in error_of("off-site-upload quick")


def test_an_unrelated_store_is_not_uploaded_and_makes_the_choice_fail(machine, released_upload):
    assert run("Upload") == 0
    shutil.rmtree(machine)
    sell(machine / "data")
    assert run('strandline backup "$DATA" --to "$COPY"') == 0
    assert "has an unrelated history" in error_of("off-site-upload quick")
    assert run(f"{released_upload} quick") == 0
    assert "have unrelated histories" in error_of("off-site-check quick")
    assert run("SNAPSHOT_HOST=new off-site-upload quick") == 0
    shutil.rmtree(machine)
    assert "have unrelated histories" in error_of("off-site-recover")


@pytest.mark.usefixtures("odd_restic")
def test_released_snapshots_are_chosen_by_their_contents_alone_and_among_new_ones(machine, released_upload):
    assert run(f'CLOCK="{FUTURE}" {released_upload} quick') == 0
    sell(machine / "data")
    assert run(released_upload) == 0
    assert recover(machine) == [2, 2, 2]
    sell(machine / "data")
    assert run("Upload", "quick") == 0
    assert run("Check") == 0
    assert recover(machine) == [3, 3, 3]
    sell(machine / "data")
    assert run(f'CLOCK="{PAST}" {released_upload} quick') == 0
    assert recover(machine) == [4, 4, 4]


@pytest.mark.usefixtures("odd_restic")
@pytest.mark.parametrize("is_released", [False, True])
def test_forgetting_fails_while_an_earlier_snapshot_of_the_store_is_left(machine, released_upload, is_released):
    assert run(f"SNAPSHOT_HOST=former {released_upload if is_released else 'off-site-upload'} quick") == 0
    (former,) = snapshots()
    ignored = error_of("off-site-upload quick && IGNORES_FORGET=yes off-site-forget --yes")
    assert sum(snapshot in ignored for snapshot in snapshots()) == 2
    assert f"restic forget {former}`" in error_of(f"COPY={machine}//data/../copy/ off-site-forget --yes")
    assert len(snapshots()) == 3


def test_settings_work_in_ordinary_spellings_or_are_refused_by_name(machine):
    assert run('COPY="$COPY/" off-site-upload') == 0
    assert run('MAX_VERIFIED_AGE="1 day 3 hours" off-site-check quick') == 0
    assert "MAX_AGE: write a duration" in error_of("MAX_AGE=soon off-site-check quick")
    for setting, cause in ("COPY=copy", "COPY: the path is relative"), ("SNAPSHOT_HOST=shop\r", "carriage return"):
        refused = subprocess.run(["env", setting, "off-site-upload"], capture_output=True, text=True, check=False)
        assert refused.returncode == 2
        assert cause in refused.stderr


def test_the_copy_can_be_the_root_of_a_volume(machine):
    (machine / "copy/lost+found").mkdir()
    (machine / "copy.lock").mkdir()
    assert "subdirectory of its volume" in error_of("off-site-upload quick")
    (machine / "copy.lock").rmdir()
    assert run("Upload", "quick") == 0
    assert run("restic ls latest | grep lost+found") == 1
    shutil.rmtree(machine)
    (machine / "copy/lost+found").mkdir(parents=True)
    assert run("Recover") == 0


def test_a_lock_stays_until_it_is_old_by_its_time_and_by_the_uptime(machine, tmp_path, monkeypatch):
    locks = tmp_path / "repository/locks"
    sell(machine / "data", size=1 << 20)
    kill_an_upload(locks)
    (lock,) = os.listdir(locks)
    wrap("restic", RESTIC, tmp_path, monkeypatch)
    with_old_time = """LOCK_TIME='"2020-01-01T00:00:00Z"' off-site-upload quick"""
    assert run(with_old_time) == 0
    assert os.listdir(locks) == [lock]

    seen = json.loads((machine / "copy.lock").read_text())
    (machine / "copy.lock").write_text(json.dumps({lock: seen[lock] - 3600}))
    assert run("Upload") == 0
    assert os.listdir(locks) == [lock]
    assert run(with_old_time) == 0
    assert not os.listdir(locks)
