"""Kills the workers of a web server under load. Needs Linux."""

import contextlib
import http.client
import itertools
import json
import os
import random
import signal
import socket
import struct
import subprocess
import sys
import threading
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from queue import Queue

import pytest

import strandline


@contextlib.contextmanager
def gunicorn(path, flags):
    settings = {"PERSISTENCE_MODULE": "strandline.eventsourcing", "STRANDLINE_PATH": path, "STRANDLINE_TIMEOUT": "120"}
    with socket.create_server(("127.0.0.1", 0)) as listener:
        command = [sys.executable, "-m", "gunicorn", "--workers=4", f"--bind=fd://{listener.fileno()}", *flags]
        server = subprocess.Popen(
            [*command, "--no-control-socket", "--log-level=error", "web_bank"],
            cwd=Path(__file__).parent,
            env=os.environ | settings,
            pass_fds=[listener.fileno()],
            start_new_session=True,
        )
        port = listener.getsockname()[1]
    try:
        yield server.pid, port
    finally:
        os.killpg(server.pid, signal.SIGKILL)
        server.wait()


def owner_of(path):
    with socket.socket(socket.AF_UNIX) as connection, contextlib.chdir(path), contextlib.suppress(OSError):
        connection.connect("python.sock")
        return struct.unpack("3i", connection.getsockopt(socket.SOL_SOCKET, socket.SO_PEERCRED, 12))[0]


def book(port, request):
    """Returns the status and the worker. Most bookings are withdrawals, so the accounts stay nearly empty."""
    choices = random.Random(request)
    with contextlib.closing(http.client.HTTPConnection("127.0.0.1", port, timeout=120)) as connection:
        try:
            connection.request("POST", f"/{choices.randrange(1, 4)}/{choices.choice([10, -7, -9])}/{request}")
            answer = connection.getresponse()
        except (OSError, http.client.HTTPException):
            return None, None
        return answer.status, int(answer.getheader("Worker", 0))


@pytest.mark.parametrize("flags", [[], ["--preload"]], ids=["plain", "preload"])
def test_through_100_kills_each_answered_request_is_stored_once(path, flags):
    requests, answers, workers, is_over, killed = itertools.count(), {}, Queue(), threading.Event(), set()

    def client():
        while not is_over.is_set():
            request = next(requests)
            answers[request], worker = book(port, request)
            if answers[request] == 200:
                workers.put(worker)

    with ThreadPoolExecutor(6) as pool, gunicorn(path, flags) as (master, port):
        clients = [pool.submit(client) for _ in range(6)]
        try:
            while len(killed) < 100:
                # Several workers must be at work, and every second kill hits the owner.
                working = set()
                while len(working - killed) < 3:
                    working.add(workers.get(timeout=120))
                victim = owner_of(path) if len(killed) % 2 else min(working - killed)
                assert victim != master
                if victim and victim not in killed:
                    os.kill(victim, signal.SIGKILL)
                    killed.add(victim)
        finally:
            is_over.set()
        for finished in clients:
            finished.result()

    stored, balances = Counter(), Counter()
    with strandline.open(path, name="bank.events") as journal:
        for event in journal.select(type="web_bank:Account.Booked"):
            state = json.loads(event.data)["state"]
            stored[state["request"]] += 1
            balances[event.source] += state["amount"]
            assert balances[event.source] >= 0
    allowed = {(200, 1), (409, 0), (None, 0), (None, 1)}
    outcomes = Counter((status, stored[request]) for request, status in answers.items())
    print("(status, times stored):", dict(outcomes))
    assert {(200, 1), (409, 0)} <= outcomes.keys() <= allowed
