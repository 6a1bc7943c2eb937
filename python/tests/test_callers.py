"""One caller cannot harm another."""

import contextlib
import itertools
import random
import subprocess
import sys
import threading
from concurrent.futures import ThreadPoolExecutor
from unittest.mock import Mock

import pytest

from strandline import Event, Query, States, _gathering, _states

SEAT = Query(tags="seat")


def sell(sold):
    return Event("sold", "/shop", str(len(sold)), "seat")


def note(sold, event):
    sold.append(event.data)
    return sold


def assert_in_order(journal):
    sold = [int(event.data) for event in journal.select(SEAT)]
    assert sold == list(range(len(sold)))


class Stop(BaseException):
    pass


def test_an_interrupt_at_any_call_fails_only_its_own_thread(journal):
    state = States([], note).of(SEAT)
    is_over = threading.Event()
    interrupts = []

    def hasty(seed):
        choices = random.Random(seed)
        while not is_over.is_set():
            calls_left = itertools.count(choices.randrange(150), -1)

            def interrupt(frame, *_, calls_left=calls_left):
                # Python ignores an exception while it closes a generator.
                is_ours = frame.f_globals["__name__"].startswith("strandline") and frame.f_code.co_name != "<genexpr>"
                if is_ours and next(calls_left) == 0:
                    raise Stop

            try:
                sys.setprofile(interrupt)
                journal.decide_on(state, sell) if choices.random() < 0.8 else journal.read_state(state)
            except Stop:
                interrupts.append(1)
            finally:
                sys.setprofile(None)

    def patient(_):
        stored = 0
        while stored < 50 or len(interrupts) < 300:
            stored += len(journal.decide_on(state, sell))

    with ThreadPoolExecutor(7) as pool:
        others = [pool.submit(hasty, seed) for seed in range(3)]
        try:
            list(pool.map(patient, range(4)))
        finally:
            is_over.set()
    assert [other.exception() for other in others] == [None] * 3
    # The event of an interrupted call can still be on its way. This decision follows it, or breaks its condition.
    journal.decide_on(state, sell)
    assert_in_order(journal)
    assert journal.read_state(state)[0] == [event.data for event in journal.select()]


def test_an_interrupt_at_the_end_of_an_answer_does_not_block_the_next_caller():
    def interrupt(frame, kind, function):
        if kind == "c_call" and frame.f_code.co_name == "run" and function.__name__ == "__exit__":
            raise Stop

    first, second = Mock(is_abandoned=False), Mock(is_abandoned=False)
    relay = _gathering._Relay(Mock(), [first, second])
    relay._ask_next()
    # Not every version of Python reports this call.
    with contextlib.suppress(Stop):
        sys.setprofile(interrupt)
        relay.run(first)
    sys.setprofile(None)
    with ThreadPoolExecutor() as pool:
        pool.submit(relay.run, second).result()
    assert relay.group.accept.call_count == 2


def test_a_timeout_fails_only_its_own_greenlet(journal, path):
    program = """if True:
        from gevent import monkey; monkey.patch_all()
        import gevent, itertools, random, strandline, sys
        journal = strandline.open(sys.argv[1], timeout=600)
        state = strandline.States(0, lambda count, _: count + 1).of(strandline.Query(tags="seat"))
        timeouts = []
        def sell():
            return journal.decide_on(state, lambda sold: strandline.Event("sold", "/shop", str(sold), "seat"))
        def hasty():
            while True:
                with gevent.Timeout(random.choice([0.0002, 0.001, 0.004]), False):
                    sell()
                    continue
                timeouts.append(1)
        def patient():
            while sell() and len(timeouts) < 200:
                pass
        follower = gevent.spawn(lambda: [event.seq for event in itertools.islice(journal.follow(), 10)])
        others = [gevent.spawn(hasty) for _ in range(5)]
        gevent.joinall([gevent.spawn(patient) for _ in range(10)], raise_error=True)
        gevent.killall(others)
        assert follower.get() == list(range(1, 11))
        sold = [int(event.data) for event in journal.select()]
        assert sold == list(range(len(sold)))
    """
    subprocess.run([sys.executable, "-c", program, path], check=True)


@pytest.mark.parametrize("blocked_call", [1, 2], ids=["in the load", "on the new event"])
def test_a_blocked_fold_only_delays_other_callers(journal, monkeypatch, blocked_call):
    monkeypatch.setattr(_states, "PATIENCE", 2)
    monkeypatch.setattr(_gathering, "LINE_PATIENCE", 0.2)
    journal.append(sell([]))
    calls = itertools.count(1)
    is_blocked = threading.Event()
    may_end = threading.Event()

    def fold(sold, event):
        if next(calls) == blocked_call:
            is_blocked.set()
            may_end.wait()
        return note(sold, event)

    state = States([], fold).of(SEAT)
    with ThreadPoolExecutor(5) as pool:
        blocked = pool.submit(journal.decide_on, state, sell)
        try:
            is_blocked.wait()
            assert all(pool.map(lambda _: journal.decide_on(state, sell), range(8)))
        finally:
            may_end.set()
    assert blocked.result() == range(10, 11)
    assert_in_order(journal)


def test_the_exception_of_a_slow_rule_in_a_line_reaches_its_caller(journal):
    state = States([], note).of(SEAT)
    is_first_in_rule = threading.Event()
    is_slow_in_rule = threading.Event()
    may_end = threading.Event()
    timeouts = [TimeoutError]

    def first(sold):
        is_first_in_rule.set()
        may_end.wait()
        return []

    def slow(sold):
        is_slow_in_rule.set()
        may_end.wait()
        if timeouts:
            raise timeouts.pop()
        return sell(sold)

    with ThreadPoolExecutor(3) as pool:
        pool.submit(journal.decide_on, state, first)
        is_first_in_rule.wait()
        late = pool.submit(journal.decide_on, state, slow)
        is_slow_in_rule.wait()
        # This call is served only after the line has stopped waiting for the slow rule.
        pool.submit(journal.decide_on, state, sell).result()
        may_end.set()
    assert (type(late.exception()), len(journal.select())) == (TimeoutError, 1)


@pytest.mark.directory
def test_an_append_waits_for_the_turn_of_an_entity_that_it_changes(journal):
    store = journal._store
    request = States(False, lambda *_: True).of(Query(tags="request"))
    deposit = Event("deposited", "/bank", tags=["request", "account", "tenant"])
    assert store.begin(Query(tags=["tenant", "account"])._items, 5, 10**9)
    with ThreadPoolExecutor() as pool:
        waiting = pool.submit(journal.decide_on, request, lambda _: deposit)
        while not (store.link.notices.sleepers or waiting.done()):
            pass
        assert store.append([("withdrawn", "/bank", b"", ["account"], 1)], None, 10**9) == range(1, 2)
    assert waiting.result() == range(2, 3)


@pytest.mark.parametrize(
    "call",
    [
        "journal.append([Event('t', '/s', bytes(1 << 20))] * 2000)",
        "journal.append(Event('t', '/s', bytes(1 << 20)) for _ in itertools.count())",
        "journal.append(itertools.repeat(Event('t', '/s')))",
        "journal.append(Event('t', '/s', bytes(600 << 20)))",
        "journal.append(Event('t', '/s', bytearray(600 << 20)))",
        "journal.append(Event('t', '/s', 'x' * (600 << 20)))",
        "journal.append(Event('t', '/s', tags=['x' * (1 << 20)] * 2000))",
        "journal.select(tags='x' * (600 << 20))",
        "journal.select(source=['x' * (1 << 20)] * 2000)",
        "journal.decide(Query(), lambda _: Event('t', '/s', bytes(600 << 20)))",
        "journal.decide_on(strandline.States(0, max).of(Query()), lambda _: Event('t', '/s', bytes(600 << 20)))",
    ],
)
def test_an_oversized_input_is_refused_before_it_is_copied(spawn, call):
    program = f"""
        import itertools, resource
        used = int(open("/proc/self/statm").read().split()[0]) * resource.getpagesize()
        resource.setrlimit(resource.RLIMIT_AS, (used + (1 << 30), -1))
        try:
            {call}
        except ValueError:
            print(len(journal.select()))
    """
    assert spawn(program).stdout.read() == "0\n"
