"""Decisions on folded states, in every place."""

import asyncio
import contextlib
import random
import threading
from concurrent.futures import ThreadPoolExecutor
from functools import partial

import pytest

import strandline
from strandline import Event, Query, States

SEAT = Query(tags="seat")


def counter(**more):
    return States(0, lambda count, _: count + 1, **more)


def sell(count):
    return Event("sold", "/shop", str(count), "seat")


def together(journal, *calls):
    """Runs the calls as one group, and returns their results and exceptions."""

    async def run():
        return await asyncio.gather(*(journal.decide_on_async(*call) for call in calls), return_exceptions=True)

    return asyncio.run(run())


@pytest.mark.parametrize("capacity", [0, 2, 100])
def test_each_decision_sees_exactly_the_events_before_it(journal, spawn, capacity):
    counts, choices = counter(capacity=capacity), random.Random(capacity)

    def call():
        read, changed = choices.sample("aabcd", 2), choices.choice("abcd")
        return [counts.of(Query(tags=tag)) for tag in read], lambda *seen: Event(
            "t", "".join(read), bytes(seen), changed
        )

    other = spawn(
        "[journal.decide(Query(tags='a'), lambda seen: Event('t', 'a', bytes([len(seen)]), 'a')) for _ in range(25)]"
    )
    with ThreadPoolExecutor(8) as pool:
        threads = pool.map(lambda it: journal.decide_on(*it), [call() for _ in range(100)])
        results = [*together(journal, *(call() for _ in range(100))), *threads]
    assert (other.wait(), len({numbers[0] for numbers in results}), len(journal.select())) == (0, 200, 225)
    totals = dict.fromkeys("abcd", 0)
    for event in journal.select():
        assert list(event.data) == [totals[tag] for tag in event.source]
        totals[event.tags[0]] += 1
    assert {tag: journal.read_state(counts.of(Query(tags=tag)))[0] for tag in totals} == totals
    assert len(counts._cache) <= capacity


def test_waiting_tasks_share_an_append_and_see_each_others_requests(journal):
    counts = counter()

    def pay(id):
        states = counts.of(SEAT), counts.of(Query(tags=id))
        return states, lambda sold, earlier: [] if earlier else Event("t", "/s", str(sold), ["seat", id])

    assert together(journal, *map(pay, "aba")) == [range(1, 2), range(2, 3), range(0)]
    assert [(event.data, event.continues_batch) for event in journal.select()] == [(b"0", True), (b"1", False)]


@pytest.mark.parametrize(
    ("rule", "error"),
    [
        (lambda sold: sold.clear() or 1 / 0, ZeroDivisionError),
        (lambda _: None, TypeError),
        (lambda _: [sell(9), Event("", "/s")], ValueError),
        (lambda _: [Event("t", "/s", bytes(9 << 20))] * 2, ValueError),
        (lambda _: [sell(9), sell("no number")], ValueError),
    ],
)
def test_a_mistake_fails_only_its_own_call(journal, rule, error):
    state = States([], lambda sold, event: sold.append([int(event.data)]) or sold).of(SEAT)
    results = together(journal, *[(state, rule), (state, lambda sold: sell(len(sold)))] * 2)
    assert list(map(type, results)) == [error, range] * 2
    assert journal.read_state(state)[0] == [[0], [1]]


def test_a_refusal_does_not_rest_on_an_event_that_the_disk_refuses(spawn):
    program = """
        import asyncio, resource
        state = strandline.States(0, lambda count, _: count + 1).of(Query())
        async def claim(size):
            return await journal.decide_on_async(state, lambda taken: [] if taken else Event("t", "/s", bytes(size)))
        async def main():
            return await asyncio.gather(claim(900_000), claim(1), return_exceptions=True)
        resource.setrlimit(resource.RLIMIT_FSIZE, (500_000, -1))
        first, second = asyncio.run(main())
        print(type(first).__name__, second)
    """
    assert spawn(program).stdout.read() == "StorageError range(1, 2)\n"


def test_a_fold_gets_true_numbers_and_times(journal):
    for fold in lambda _, event: (event.seq, event.time), lambda _, event: [event]:
        state = States(None, fold).of(SEAT)
        results = together(journal, *[(state, lambda last: [Event("other", "/s"), sell(last)])] * 3)
        before, last = journal.select(SEAT)[-2:]
        assert (last.seq, last.data.decode()) == (results[-1][-1], str(fold(None, before)))
        assert journal.read_state(state)[0] == fold(None, last)


def test_a_blocked_rule_and_a_cancelled_task_stop_no_other_call(journal):
    state, is_in_rule, may_end = counter().of(SEAT), threading.Event(), threading.Event()

    async def cancel_first():
        first, second = (asyncio.create_task(journal.decide_on_async(state, sell)) for _ in range(2))
        await asyncio.sleep(0)
        first.cancel()
        return await second

    with ThreadPoolExecutor(5) as pool, contextlib.ExitStack() as stack:
        stack.callback(may_end.set)
        blocked = pool.submit(
            journal.decide_on, state, lambda sold: is_in_rule.set() or (may_end.wait() and sell(sold))
        )
        is_in_rule.wait()
        assert all(pool.map(lambda _: journal.decide_on(state, sell), range(8)))
        assert asyncio.run(cancel_first()) == range(9, 10)
    assert blocked.result() == range(10, 11)
    assert [int(event.data) for event in journal.select()] == list(range(10))


@pytest.mark.directory
def test_a_decider_waits_for_the_turn_of_another(journal):
    store, other = journal._store, [("sold", "/shop", b"", ["seat"], 1)]
    assert store.begin(SEAT._items, 5, 10**9) and not store.begin(SEAT._items, 0, 10**9 + 1)
    with pytest.raises(strandline.Conflict, match="has the turn"):
        store.append(other, (SEAT._items, 0, None), 10**9 + 2)
    assert journal.append(sell(0)) == range(1, 2)


def test_a_rule_that_is_always_defeated_ends_with_a_conflict(journal, place):
    with pytest.raises(strandline.Conflict, match="32 attempts"):
        journal.decide_on(counter().of(SEAT), lambda sold: journal.append(sell(sold)) and sell(-1))
    # A node cannot tell whether its turn could have prevented a defeat.
    assert len(journal.select()) == (32 * 32 if place == "cluster" else 32)


def test_after_a_trim_only_a_saved_state_decides(path, command):
    state = counter().of(SEAT)
    with strandline.open(path) as journal:
        journal.decide_on(state, sell)
        value, position = journal.read_state(state)
    command("compact", path, "--through", "1")
    with strandline.open(path) as journal:
        starts = (value, position), (70, position), (0, 9)
        results = together(journal, (state, sell), *((state.start_from(*start), sell) for start in starts))
        assert list(map(type, results)) == [strandline.MissingEvents, range, range, strandline.StalePosition]
        assert [event.data for event in journal.select(after=1)] == [b"1", b"71"]


def test_calls_that_need_another_attempt_come_before_new_ones(journal):
    state = States(0, lambda _, event: event.seq).of(SEAT)

    async def task(name):
        for _ in range(3):
            await journal.decide_on_async(state, lambda _: sell(name))

    async def run():
        await asyncio.gather(*map(task, "abc"))

    asyncio.run(run())
    assert b"".join(event.data for event in journal.select()) == b"abcabcabc"


def test_closing_one_handle_fails_only_its_own_call(journal, path):
    journal.append([sell(0)] * 1500)
    other = strandline.open(path)
    state = States(0, lambda count, _: other.close() or count + 1).of(SEAT)

    async def run():
        calls = (handle.decide_on_async(state, sell) for handle in (other, journal))
        return await asyncio.gather(*calls, return_exceptions=True)

    assert list(map(type, asyncio.run(run()))) == [strandline.Closed, range]


def test_a_fold_gets_plain_text_before_and_after_the_append(journal):
    name, state = (
        type("Name", (str,), {})("seat"),
        States(None, lambda _, it: type(it.type) is type(it.tags[0]) is str).of(SEAT),
    )
    for _ in range(2):
        journal.decide_on(state, lambda _: Event(name, "/s", tags=name))
        assert journal.read_state(state)[0]


@pytest.mark.parametrize("appends", [False, True])
def test_a_group_that_skips_its_load_gives_no_outdated_answer(journal, appends):
    state, seen = counter().of(SEAT), []

    async def run():
        for _ in range(3):
            await journal.decide_on_async(state, sell)
        journal.append(sell(3))
        await journal.decide_on_async(state, lambda sold: seen.append(sold) or [sell(sold)] * appends)

    asyncio.run(run())
    assert (seen, len(journal.select())) == ([3, 4], 4 + appends)


@pytest.mark.parametrize("seed", range(3))
def test_a_single_cached_state_misses_no_event_between_decisions(journal, seed):
    counts = counter()
    choices = random.Random(seed)
    totals = dict.fromkeys("ab", 0)
    for _ in range(200):
        tag = choices.choice("ab")
        events = [Event("sold", "/shop", tags=tag)] * choices.randrange(2)
        if events and choices.random() < 0.3:
            journal.append(events)
        else:
            seen = []
            journal.decide_on(counts.of(Query(tags=tag)), partial(note_count, seen, events))
            assert seen[-1] == totals[tag]
        totals[tag] += len(events)


def note_count(seen, events, count):
    seen.append(count)
    return events


@pytest.mark.directory
def test_a_refusal_moves_the_cached_state_past_the_events_that_it_has_searched(journal):
    state = counter().of(SEAT)
    journal.append(sell(0))
    for _ in range(3):
        (last,) = journal.append(Event("other", "/shop"))
        journal.decide_on(state, lambda _: [])
        assert state._entry(journal._store).original.peek().moment.end == last
