"""Replaces a released server, or the nodes of a cluster one at a time, while released and current clients sell seats.

Needs a `strandline` with the feature `nats`, a NATS server in NATS_SERVER, and the release in STRANDLINE_RELEASE.
"""

import json
import os
import subprocess
import sys
import time
from pathlib import Path

import seller
from reader import PATIENCE_SECONDS
from servers import Processes, Served

import strandline


def released(name):
    return Path(os.environ["STRANDLINE_RELEASE"]).absolute() / name


class Sellers(Processes):
    def __init__(self, served):
        super().__init__()
        self._served = served
        self._running = []

    def add(self, node):
        """Starts a released client and a current one, which both begin at this node."""
        addresses = self._served.addresses[node:] + self._served.addresses[:node]
        for folder in released("python"), Path(strandline.__file__).parents[1]:
            settings = os.environ | {"PYTHONPATH": str(folder)}
            pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "text": True}
            process = self.run(sys.executable, seller.__file__, ",".join(addresses), env=settings, **pipes)
            assert process.stdout.readline() == f"{folder / 'strandline/__init__.py'}\n"
            self._running.append(process)
        self.wait_for_sales()

    def wait_for_sales(self):
        """Waits until each client has sold three more seats."""
        deadline = time.monotonic() + PATIENCE_SECONDS
        with strandline.open(self._served.address, timeout=PATIENCE_SECONDS) as journal:
            start = journal.select(backwards=True, limit=1).position
            for process in self._running:
                while len(journal.select(source=str(process.pid), after=start)) < 3:
                    assert process.poll() is None, "a call has failed"
                    assert time.monotonic() < deadline, "a client sells nothing"
                    time.sleep(0.05)

    def finish(self):
        """Stops the clients, and returns the number and the source of each acknowledged event."""
        acknowledged = []
        for process in self._running:
            output, _ = process.communicate(timeout=PATIENCE_SECONDS)
            assert process.returncode == 0, "a call has failed"
            acknowledged += [(seq, str(process.pid)) for seq in json.loads(output)]
        return sorted(acknowledged)


def test_a_rolling_upgrade_fails_no_call_and_sells_each_seat_once(nats, tmp_path):
    program = released("bin/strandline")
    with Served(tmp_path, nats, program=program) as served, Sellers(served) as sellers:
        sellers.add(node=0)
        served.program = "strandline"
        for node in range(len(served.addresses)):
            served.processes[node].terminate()
            assert served.processes[node].wait() == 0
            served.start(node)
            sellers.add(node)
            # The clients that began at the upgraded node must also continue at a node that is not upgraded yet.
            served.kill(node)
            if nats:
                sellers.wait_for_sales()
            served.start(node)
        sellers.wait_for_sales()
        acknowledged = sellers.finish()

        seats = [divmod(number, seller.SEATS) for number in range(len(acknowledged))]
        for address in served.addresses:
            with strandline.open(address, timeout=PATIENCE_SECONDS) as journal:
                events = list(journal.select())
            assert [(event.seq, event.source) for event in events] == acknowledged
            assert [tuple(json.loads(event.data)) for event in events] == seats
