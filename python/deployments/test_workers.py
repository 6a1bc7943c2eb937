"""Real workers that end all the time. No job may fail, and each is stored once. `.ci/release workers` runs this."""

import contextlib
import http.client
import itertools
import os
import signal
import socket
import subprocess
import sys
import threading
import time
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import jobs
import pytest
import redis
import rq

import strandline

JOBS = 200


@pytest.fixture
def start(tmp_path):
    settings = os.environ | {"STRANDLINE_PATH": str(tmp_path / "data"), "PYTHONPATH": str(Path(__file__).parent)}
    started = []

    def start(*command, **more):
        started.append(subprocess.Popen(command, cwd=tmp_path, env=settings, start_new_session=True, **more))
        return started[-1]

    yield start
    for process in reversed(started):
        if process.poll() is None:
            os.killpg(process.pid, signal.SIGKILL)
        process.communicate()


@pytest.fixture
def broker(start):
    with socket.create_server(("127.0.0.1", 0)) as free:
        port = free.getsockname()[1]
    server = start("redis-server", "--bind", "127.0.0.1", "--port", str(port), "--save", "", stdout=subprocess.PIPE)
    assert any(b"Ready to accept" in line for line in server.stdout)
    return f"redis://127.0.0.1:{port}"


def assert_stored_once(folder, done):
    with strandline.open(folder / "data") as journal:
        assert Counter(int(event.source) for event in journal.select()) == dict.fromkeys(done, 6)
        assert [int(event.data) for event in journal.select(type="sold")] == list(range(len(done)))


def test_rq_ends_a_process_after_each_job(start, broker, tmp_path):
    queue = rq.Queue(connection=redis.from_url(broker))
    queued = [queue.enqueue(jobs.work, job) for job in range(JOBS)]
    workers = [start("rq", "worker", "--burst", "--quiet", "--url", broker) for _ in range(3)]
    assert [worker.wait() for worker in workers] == [0] * 3
    assert all(job.is_finished for job in queued)
    assert_stored_once(tmp_path, range(JOBS))


def test_celery_replaces_its_children(start, broker, tmp_path):
    flags = ["worker", "--concurrency=3", "--max-tasks-per-child=5", "--without-mingle", "--prefetch-multiplier=0"]
    with jobs.celery_app(broker) as app:
        results = [app.send_task("work", [job]) for job in range(JOBS)]
        start(sys.executable, "-c", f"import jobs; jobs.celery_app({broker!r}).worker_main({flags})")
        while results:
            results.pop().get(timeout=500)
    assert_stored_once(tmp_path, range(JOBS))


def test_uvicorn_restarts_its_workers_in_turn(start, tmp_path):
    numbers, done, workers, is_over = itertools.count(), [], set(), threading.Event()

    def client():
        while not is_over.is_set():
            connection = http.client.HTTPConnection("127.0.0.1", port, timeout=120)
            # An ending worker drops the connections whose requests it has not read. These must store nothing.
            with contextlib.closing(connection), contextlib.suppress(ConnectionError):
                connection.request("POST", f"/{(job := next(numbers))}")
                answer = connection.getresponse()
                assert answer.status == 200
                done.append(job), workers.add(answer.read())

    with socket.create_server(("127.0.0.1", 0)) as listener:
        flags = [f"--fd={listener.fileno()}", "--workers=3", "--lifespan=off", "--log-level=error"]
        server, port = (
            start("uvicorn", "jobs:application", *flags, pass_fds=[listener.fileno()]),
            listener.getsockname()[1],
        )
    with ThreadPoolExecutor(8) as pool:
        clients = [pool.submit(client) for _ in range(8)]
        for generation in range(1, 7):
            while len(workers) < 3 * generation and server.poll() is None and not any(it.done() for it in clients):
                time.sleep(0.05)
            server.send_signal(signal.SIGHUP)
        is_over.set()
        for finished in clients:
            finished.result()
    assert len(workers) >= 18
    assert_stored_once(tmp_path, done)
