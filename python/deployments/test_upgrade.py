"""Processes of the last release and of this one share a directory, and hand it to each other under load."""

import contextlib
import os
import subprocess
import sys

import pytest

import strandline

WORKER = """
import os, select, sys, strandline
from strandline import Event, Query
is_new = hasattr(strandline, "States")
journal, count = strandline.open(sys.argv[1], timeout=120), 0
print(is_new)
def rule(sold):
    return [Event("sold", str(os.getpid()), str(sold + n)) for n in (0, 1)]
state, follower = is_new and strandline.States(0, lambda sold, _: sold + 1).of(Query()), journal.follow()
while not select.select([0], [], [], 0.02)[0]:
    if is_new and count % 4:
        numbers = journal.decide_on(state, rule)
    else:
        numbers = journal.decide(Query(), lambda events: rule(len(events)))
    while (event := next(follower)).seq < numbers[-1]:
        assert not is_new or event.continues_batch or event.seq % 2 == 0
    if (count := count + 2) == 20:
        print("works")
print(count)
"""


@pytest.mark.parametrize("releases", [[0, 0, 1, 1, 1], [1, 0, 0, 1, 0, 1]], ids=["old owner", "new owner"])
def test_a_rolling_upgrade_stores_each_decision_once(tmp_path, releases):
    running, counts = [], {}

    def stop_oldest():
        worker = running.pop(0)
        counts[worker.pid] = int(worker.communicate()[0])

    with contextlib.ExitStack() as stack:
        for is_new in releases:
            settings = os.environ | {"PYTHONPATH": "" if is_new else os.environ["STRANDLINE_RELEASED_MODULE"]}
            pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "text": True}
            worker = stack.enter_context(
                subprocess.Popen([sys.executable, "-uc", WORKER, tmp_path], env=settings, **pipes)
            )
            assert [worker.stdout.readline(), worker.stdout.readline()] == [f"{bool(is_new)}\n", "works\n"]
            running.append(worker)
            if len(running) == 3:
                stop_oldest()
        with strandline.open(tmp_path, timeout=120) as journal:
            assert next(journal.follow(after=journal.select().position)).continues_batch
            while running:
                stop_oldest()
            assert [int(event.data) for event in journal.select()] == list(range(sum(counts.values())))
            assert {worker: len(journal.select(source=str(worker))) for worker in counts} == counts
