"""Processes of earlier releases and of this one share a directory, and hand it to each other under load."""

import contextlib
import os
import subprocess
import sys
from pathlib import Path

import pytest

import strandline

BEFORE_ERASURE = ["fcdb7779", "994045b2", "504553d9"]
RELEASES = [*BEFORE_ERASURE, "328475e2"]
NEW = "installed"

WORKER = """
import os, select, sys, strandline
from strandline import Event, Query
has_states = hasattr(strandline, "States")
journal, count = strandline.open(sys.argv[1], timeout=120), 0
print(strandline.__file__)
def rule(sold):
    return [Event("sold", str(os.getpid()), str(sold + n)) for n in (0, 1)]
state, follower = has_states and strandline.States(0, lambda sold, _: sold + 1).of(Query()), journal.follow()
while not select.select([0], [], [], 0.02)[0]:
    if has_states and count % 4:
        numbers = journal.decide_on(state, rule)
    else:
        numbers = journal.decide(Query(), lambda events: rule(len(events)))
    while (event := next(follower)).seq < numbers[-1]:
        assert not has_states or event.continues_batch or event.seq % 2 == 0
    if (count := count + 2) == 20:
        print("works")
print(count)
"""

OLDER_GUEST = """
import sys, strandline
from strandline import Event, Query
journal = strandline.open(sys.argv[1], timeout=120)
event = Event("other", "/hotel")
calls = [
    journal.select,
    lambda: next(journal.follow(timeout=0)),
    lambda: journal.append(event),
    lambda: journal.decide(Query(), lambda _: event),
    lambda: strandline.open(sys.argv[1], timeout=120),
]
if hasattr(strandline, "States"):
    state = strandline.States(b"", lambda _, event: event.data).of(Query(type="named"))
    for _ in range(3):
        journal.decide_on(state, lambda _: event)
    calls += [lambda: journal.decide_on(state, lambda _: event), lambda: journal.read_state(state)]
print(journal.select()[0].data.decode())
sys.stdin.read()
for call in calls:
    try:
        print(call())
    except strandline.StorageError as error:
        print(error)
print(strandline.open(sys.argv[1], name="other", timeout=120).append(event))
"""


def orders():
    """Yields the releases of the workers, in the order of their starts. The first worker is the first owner."""
    for old in RELEASES:
        yield pytest.param([old, old, NEW, NEW, NEW], id=f"owner of {old}")
        yield pytest.param([NEW, old, old, NEW, old, NEW], id=f"guests of {old}")
    yield pytest.param([*RELEASES, NEW] * 2, id="all, oldest first")
    yield pytest.param([NEW, *reversed(RELEASES)] * 2, id="all, newest first")


def folder_of(release):
    """Returns the folder that has the package `strandline` of a release."""
    if release == NEW:
        return Path(strandline.__file__).parents[1]
    return Path(os.environ["STRANDLINE_RELEASES"]).absolute() / f"{release}-python"


@pytest.mark.parametrize("releases", list(orders()))
def test_a_rolling_upgrade_stores_each_decision_once(tmp_path, releases):
    running, counts = [], {}

    def stop_oldest():
        worker = running.pop(0)
        counts[worker.pid] = int(worker.communicate()[0])

    with contextlib.ExitStack() as stack:
        for release in releases:
            folder = folder_of(release)
            settings = os.environ | {"PYTHONPATH": "" if release == NEW else str(folder)}
            pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "text": True}
            worker = stack.enter_context(
                subprocess.Popen([sys.executable, "-uc", WORKER, tmp_path], env=settings, **pipes)
            )
            assert worker.stdout.readline() == f"{folder / 'strandline/__init__.py'}\n"
            assert worker.stdout.readline() == "works\n"
            running.append(worker)
            if len(running) == 3:
                stop_oldest()
        with strandline.open(tmp_path, timeout=120) as journal:
            assert next(journal.follow(after=journal.select().position)).continues_batch
            while running:
                stop_oldest()
            assert [int(event.data) for event in journal.select()] == list(range(sum(counts.values())))
            assert {worker: len(journal.select(source=str(worker))) for worker in counts} == counts


@pytest.mark.parametrize("release", BEFORE_ERASURE)
def test_an_older_guest_is_refused_only_in_an_erased_journal(tmp_path, release):
    with strandline.open(tmp_path) as journal:
        journal.append(strandline.Event("named", "/hotel", "Ada"))
        settings = os.environ | {"PYTHONPATH": str(folder_of(release))}
        pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "text": True}
        with subprocess.Popen([sys.executable, "-uc", OLDER_GUEST, tmp_path], env=settings, **pipes) as guest:
            assert guest.stdout.readline() == "Ada\n"
            journal.close()
            subprocess.run(["strandline", "erase", tmp_path, "--event", "1", "--yes"], check=True)
            with strandline.open(tmp_path):
                output, _ = guest.communicate()

    *refusals, other = output.splitlines()
    assert len(refusals) >= 5
    for refusal in refusals:
        assert "has erased events" in refusal
        assert "upgrade strandline" in refusal
    assert other == "range(1, 2)"


OLDER_FOLLOWER = """
import sys, strandline
try:
    print(strandline.open(sys.argv[1]).named_follower("mailer", type="invoice").wait_caught_up(0))
except strandline.Refused as error:
    print(error)
"""


def test_an_older_follower_refuses_only_a_checkpoint_inside_a_batch(tmp_path):
    settings = os.environ | {"PYTHONPATH": str(folder_of("328475e2"))}
    outputs = []
    with strandline.open(tmp_path) as journal:
        journal.append([strandline.Event("invoice", "/billing")] * 2)
        for _ in range(2):
            mailer = journal.named_follower("mailer", type="invoice", checkpoint_every=1)
            mailer.run(lambda _, mailer=mailer: mailer.close())
            command = [sys.executable, "-c", OLDER_FOLLOWER, tmp_path]
            outputs.append(subprocess.check_output(command, env=settings, text=True))
    assert "it has the version 2, so a later release has written it; upgrade this program" in outputs[0]
    assert outputs[1] == "True\n"
