"""In an outage, each call ends at its own timeout, however many callers wait.

The calls ahead have a timeout that outlasts the test where possible, so that no test needs a tight time limit.
"""

import asyncio
import gc
import signal
import threading
import time
from concurrent.futures import ThreadPoolExecutor

import pytest
from proxy import Proxy
from shop import OTHER, SEAT, counter, sell, sold, wait_until

import strandline
from strandline import Query, States, Unavailable, Unconfirmed
from strandline._server import threads


def request_threads():
    return {thread for thread in threading.enumerate() if thread.name.startswith("strandline-request")}


def set_timeout(journal, seconds):
    """Shortens the timeout after the calls that must succeed."""
    journal._store.timeout = seconds
    journal._store.client._timeout = seconds


def start_calls(journal, state):
    calls = [
        journal.append_async(OTHER),
        journal.read_state_async(state),
        journal.decide_async(SEAT, sell),
        journal.decide_on_async(state, sell),
        anext(journal.follow()),
    ]
    return [asyncio.ensure_future(call) for call in calls]


@pytest.mark.parametrize("outage", [signal.SIGKILL, signal.SIGSTOP], ids=["refused", "frozen"])
def test_tasks_time_out_behind_others_and_leave_the_executor_free(alone, outage):
    state = counter()
    earlier_threads = request_threads()

    async def run():
        asyncio.get_running_loop().set_default_executor(ThreadPoolExecutor(1))
        ahead = [task for _ in range(20) for task in start_calls(patient, state)]
        behind = [task for _ in range(60) for task in start_calls(hasty, state)]
        errors = await asyncio.gather(*behind, return_exceptions=True)
        assert set(map(type, errors)) == {Unavailable}
        assert len(await asyncio.to_thread(request_threads) - earlier_threads) == threads.THREADS_MAX
        assert not any(task.done() for task in ahead)

    alone.processes[0].send_signal(outage)
    with strandline.open(alone.address, timeout=600) as patient, strandline.open(alone.address, timeout=1) as hasty:
        asyncio.run(run())


def test_threads_time_out_behind_the_load_of_another_handle(alone, monkeypatch):
    monkeypatch.setattr(strandline._states, "PATIENCE", 10**6)
    state = counter()
    may_answer = threading.Event()
    with Proxy(alone.address) as proxy, ThreadPoolExecutor(13) as pool:
        proxy.hold = lambda _: may_answer.wait()
        with strandline.open(proxy.address, timeout=600) as patient, strandline.open(proxy.address, timeout=1) as hasty:
            ahead = pool.submit(patient.read_state, state)
            wait_until(lambda: proxy.requests)
            behind = [pool.submit(hasty.read_state, state) for _ in range(6)]
            behind += [pool.submit(hasty.decide_on, state, sell) for _ in range(6)]
            errors = {type(call.exception()) for call in behind}
            may_answer.set()
            assert (errors, ahead.result()[0]) == ({Unavailable}, 0)


@pytest.mark.parametrize("kind", [int, list])
def test_staggered_decisions_get_their_whole_timeout_and_append_nothing_into_a_silence(alone, kind):
    state = counter(kind)

    async def decide():
        began = time.monotonic()
        with pytest.raises(Unavailable):
            await journal.decide_on_async(state, sell)
        return time.monotonic() - began

    async def run():
        first = asyncio.ensure_future(journal.decide_on_async(state, sell))
        await asyncio.to_thread(wait_until, lambda: proxy.requests)
        older = asyncio.ensure_future(decide())
        await asyncio.sleep(0.5)
        assert min(await asyncio.gather(older, decide())) > 1.2
        assert type(first.exception()) is Unconfirmed

    with Proxy(alone.address) as proxy, strandline.open(proxy.address, timeout=600) as journal:
        journal.decide_on(state, sell)
        set_timeout(journal, 1.5)
        proxy.requests.clear()
        proxy.change = lambda *_: b""
        asyncio.run(run())


def test_a_waiting_follower_fails_with_the_shared_request(alone):
    with Proxy(alone.address) as proxy, ThreadPoolExecutor() as pool, strandline.open(proxy.address) as journal:
        follower = journal.follow(SEAT)
        waiting = pool.submit(next, follower)
        wait_until(lambda: any("wait_ms" in request for request in proxy.requests))
        wait_until(lambda: not follower._cursor.ticket._is_due() and journal._store.notices.sleepers)
        set_timeout(journal, 1)
        alone.kill()
        # Another query ends the request that has the long timeout.
        other = journal.follow(type="other")
        other._cursor.ticket.arm()
        proxy.requests.clear()
        assert type(waiting.exception()) is Unavailable
        # Only the request of the follower itself has several reads.
        assert all(len(request.get("reads", ())) <= 1 for request in proxy.requests)


def test_a_long_wait_fails_no_call_if_the_server_is_not_silent(alone, monkeypatch):
    monkeypatch.setattr(threads, "THREADS_MAX", 2)

    def slow_fold(count, _):
        set_timeout(journal, 0.1)
        time.sleep(0.5)
        set_timeout(journal, 600)
        return count + 1

    async def run():
        reads = [journal.read_state_async(state) for _ in range(4)]
        await asyncio.gather(*reads, journal.decide_on_async(counter(), sell))

    state = States(0, slow_fold).of(Query(type="other"))
    with strandline.open(alone.address, timeout=600) as journal:
        journal.append(OTHER)
        asyncio.run(run())
        assert sold(journal) == [0]


def test_the_threads_of_tasks_end_with_their_loop(served, far):
    earlier_threads = request_threads()
    asyncio.run(far.append_async(OTHER))
    while request_threads() - earlier_threads:
        gc.collect()


def test_a_fork_gets_its_own_threads(served, spawn):
    program = """
        import asyncio
        loop = asyncio.new_event_loop()
        loop.run_until_complete(journal.append_async(Event("t", "/s")))
        if os.fork():
            os.wait()
        print(*asyncio.run(journal.append_async(Event("t", "/s"))))
    """
    assert spawn(program).stdout.read().split() == ["2", "3"]
