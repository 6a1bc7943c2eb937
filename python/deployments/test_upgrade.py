"""Processes of the last release and of this one share a directory, and hand it to each other under load."""

import contextlib
import os
import subprocess
import sys
from pathlib import Path

import pytest

import strandline

OLD = "released"
NEW = "installed"

WORKER = """
import os, select, sys, strandline
from strandline import Event, Query
journal, count = strandline.open(sys.argv[1], timeout=120), 0
print(strandline.__file__)
def rule(sold):
    return [Event("sold", str(os.getpid()), str(sold + n)) for n in (0, 1)]
state, follower = strandline.States(0, lambda sold, _: sold + 1).of(Query()), journal.follow()
while not select.select([0], [], [], 0.02)[0]:
    if count % 4:
        numbers = journal.decide_on(state, rule)
    else:
        numbers = journal.decide(Query(), lambda events: rule(len(events)))
    while (event := next(follower)).seq < numbers[-1]:
        assert event.continues_batch or event.seq % 2 == 0
    if (count := count + 2) == 20:
        print("works")
print(count)
"""

# The releases of the workers, in the order of their starts. The first worker is the first owner.
ORDERS = {
    "upgrade": [OLD, OLD, NEW, NEW, NEW],
    "downgrade": [NEW, NEW, OLD, OLD, OLD],
    "alternating": [NEW, OLD, OLD, NEW, OLD, NEW],
}


def folder_of(release):
    """Returns the folder that has the package `strandline` of a release."""
    if release == NEW:
        return Path(strandline.__file__).parents[1]
    return Path(os.environ["STRANDLINE_RELEASE"]).absolute() / "python"


@pytest.mark.parametrize("releases", ORDERS.values(), ids=ORDERS)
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
