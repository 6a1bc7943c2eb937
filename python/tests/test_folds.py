"""A cached state equals a fold of the stored events, whatever the fold does. Its cost depends only on new events."""

import asyncio
import collections
import copy
import dataclasses
import json
import os
import pickle
import random
import shutil
import threading
from concurrent.futures import ThreadPoolExecutor

import msgspec
import pytest

import strandline
from strandline import Event, Query, States, StoredEvent

SEAT = Query(tags="seat")
SOLD = Event("sold", "/shop", "1", "seat")
NOTHING = object()


def counting(initial, fold, **more):
    """Returns states, and a list that grows with each call of their fold."""
    calls = []
    return States(initial, lambda value, event: calls.append(1) or fold(value, event), **more), calls


def together(journal, calls):
    async def run():
        return await asyncio.gather(*(journal.decide_on_async(*call) for call in calls), return_exceptions=True)

    return asyncio.run(run())


def catching(event):
    try:
        return event.time
    except BaseException:  # noqa: BLE001
        return "unreadable"


def converting(event):
    try:
        return event.position
    except BaseException as error:
        raise ValueError("invalid") from error


class Invalid(Exception):
    """Like many exceptions, it cannot be copied."""

    def __init__(self, field, value):
        super().__init__(f"{field} is {value}")

    def __call__(self):
        return str(self)


# Each returns the part of an event that a fold keeps.
READINGS = {
    "data": lambda event: event.data,
    "seq": lambda event: event.seq,
    "seq of some": lambda event: event.seq if event.data.endswith(b"3") else 0,
    "catches": catching,
    "converts": converting,
    "default": lambda event: getattr(event, "seq", None),
    "batch": lambda event: event.continues_batch,
    "logs": repr,
    "class": lambda event: type(event) is StoredEvent,
    "vars": lambda event: json.dumps(vars(event), default=str, sort_keys=True),
    "asdict": lambda event: str(dataclasses.asdict(event)),
    "library": msgspec.json.encode,
    "hash": hash,
    "copy": copy.copy,
    "pickle": lambda event: pickle.loads(pickle.dumps(event)),
    "event": lambda event: event,
    "exception": lambda event: Invalid("data", event.data),
    "closure": lambda event: lambda: event.seq,
}


class Box:
    """Can be changed, and is compared by its identity."""

    def __init__(self):
        self.items = []


def add_to_member(boxes, item):
    next(iter(boxes)).items.append(item)
    return boxes


def add_to_sentinel(value, item):
    if value["items"] is NOTHING:
        value["items"] = []
    assert value["unset"] is NOTHING
    value["items"].append(item)
    return value


def items_of_sentinel(value):
    return [] if value["items"] is NOTHING else value["items"]


class SelfCopying(dict):
    def __deepcopy__(self, memo):
        return SelfCopying(copy.deepcopy(dict(self), memo))


def add_to_alias(pair, item):
    pair[0].append(item)
    return pair


Shape = collections.namedtuple("Shape", "initial add items")
SHAPES = {
    "tuple": Shape(tuple, lambda items, item: (*items, item), list),
    "list": Shape(list, lambda items, item: items.append(item) or items, list),
    "none at first": Shape(lambda: None, lambda items, item: [*(items or ()), item], lambda items: list(items or ())),
    "object": Shape(Box, lambda box, item: box.items.append(item) or box, lambda box: box.items),
    "frozenset": Shape(lambda: frozenset({Box()}), add_to_member, lambda boxes: next(iter(boxes)).items),
    "key": Shape(lambda: {Box(): 1}, add_to_member, lambda boxes: next(iter(boxes)).items),
    "alias": Shape(lambda: [[]] * 2, add_to_alias, lambda pair: pair[1]),
    "sentinel": Shape(lambda: {"items": NOTHING, "unset": NOTHING}, add_to_sentinel, items_of_sentinel),
}


class Model:
    """A fold that refuses some events after it has changed its state, and rules that change their argument."""

    def __init__(self, shape, reading):
        self.shape = shape
        self.reading = reading
        # For each stored payload, the tag of the rule's state, and what the rule has seen last.
        self.seen = {}

    def fold(self, value, event):
        value = self.shape.add(value, self.reading(event))
        if event.type == "bad":
            raise KeyError(event.type)
        return value

    def items(self, value):
        return [item() if callable(item) else item for item in self.shape.items(value)]

    def from_scratch(self, events):
        value = self.shape.initial()
        for event in events:
            value = self.fold(value, event)
        return self.items(value)

    def rule(self, tag, events):
        def rule(value):
            self.seen[events[0].data] = tag, self.items(value)
            self.shape.add(value, "the rule was here")
            return events

        return rule


@pytest.mark.parametrize("reading", READINGS)
def test_each_rule_and_read_sees_a_fold_of_the_stored_events(path, reading):
    for name, shape in SHAPES.items():
        with strandline.open(path, name=f"j{list(SHAPES).index(name)}") as journal:
            check_model(journal, Model(shape, READINGS[reading]), random.Random(reading + name))


@pytest.mark.parametrize("reading", READINGS)
def test_a_server_gives_the_same_states(served, reading):
    shapes = list(SHAPES.values())
    shape = shapes[list(READINGS).index(reading) % len(shapes)]
    with strandline.open(served.address, timeout=600) as journal:
        check_model(journal, Model(shape, READINGS[reading]), random.Random(reading))


def check_model(journal, model, choices):
    states = States(model.shape.initial(), model.fold, capacity=choices.choice([0, 1, 9, 9, 9]))
    numbers = iter(range(10**6))

    def new_event(type="good", tags=None):
        return Event(type, "/s", str(next(numbers)), tags or choices.sample("abc", choices.randint(1, 2)))

    for _ in range(6):
        calls = []
        are_bad = []
        for tag in choices.choices("ab", k=choices.choice([1, 1, 6])):
            events = [new_event() for _ in range(choices.randint(1, 3))]
            are_bad.append(choices.random() < 0.15)
            if are_bad[-1]:
                events.append(new_event("bad", tag))
            calls.append((states.of(Query(tags=tag)), model.rule(tag, events)))
        if choices.random() < 0.5:
            results = together(journal, calls)
        else:
            with ThreadPoolExecutor(6) as pool:
                futures = [pool.submit(journal.decide_on, *call) for call in calls]
            results = [future.exception() or future.result() for future in futures]
        assert list(map(type, results)) == [KeyError if is_bad else range for is_bad in are_bad]
        if choices.random() < 0.3:
            journal.append([new_event(), new_event()])
        query = Query(tags=choices.choice("ab"))
        value, _ = journal.read_state(states.of(query))
        assert model.items(value) == model.from_scratch(journal.select(query))
        model.shape.add(value, "the reader was here")
    stored = {tag: list(journal.select(tags=tag)) for tag in "ab"}
    for event in journal.select():
        assert event.type == "good"
        if event.data in model.seen:
            tag, seen = model.seen[event.data]
            assert seen == model.from_scratch(other for other in stored[tag] if other.seq < event.seq)


def test_a_fold_checks_a_new_event_with_the_next_number(journal):
    def fold(count, event):
        if event.seq == 4:
            raise ValueError(f"{event!r} at {event.time}")
        return count + 1

    state = States(0, fold).of(SEAT)
    journal.decide_on(state, lambda _: [SOLD, SOLD])
    with pytest.raises(ValueError) as caught:
        journal.decide_on(state, lambda _: [Event("other", "/shop"), SOLD])
    assert caught.value.__notes__ == ["the fold failed on a new event, which is not stored, with the type 'sold'"]
    assert len(journal.select()) == 2


@pytest.mark.parametrize("kind", [KeyError, StopIteration])
def test_the_exception_of_a_fold_names_its_event_and_ends_each_call(journal, kind):
    def fold(count, event):
        if event.type == "old":
            raise kind
        return count + 1

    journal.append([SOLD, Event("old", "/shop", tags="seat"), SOLD])
    state = States(0, fold).of(SEAT)
    for call in [
        lambda: journal.read_state(state),
        lambda: journal.decide_on(state, lambda _: []),
        lambda: asyncio.run(journal.read_state_async(state)),
        lambda: asyncio.run(journal.decide_on_async(state, lambda _: [])),
    ]:
        with pytest.raises((kind, RuntimeError)) as caught:
            call()
        error = caught.value.__cause__ or caught.value
        assert error.__notes__ == ["the fold failed on event 2 with the type 'old'"]


def test_folds_that_share_a_read_see_their_own_batches(journal):
    choices = random.Random(1)
    for size in 3, 2500, 700, 700, 1:
        journal.append([Event("t", "/s", tags=choices.choice("abc")) for _ in range(size)])
    links = States([], lambda links, event: links.append(event.continues_batch) or links)
    seen = []
    journal.decide_on([links.of(Query(tags=tag)) for tag in "ab"], lambda *values: seen.extend(values) or [])
    assert seen == [[event.continues_batch for event in journal.select(tags=tag)] for tag in "ab"]


class Tracked:
    """Stands for a large state without `__eq__`."""

    copies = 0

    def __init__(self, count=0):
        self.count = count

    def __deepcopy__(self, _):
        Tracked.copies += 1
        return Tracked(self.count)

    def fold(self, _):
        self.count += 1
        return self


@pytest.mark.directory
def test_a_decision_copies_a_mutable_state_once(journal):
    state = States(Tracked(), Tracked.fold).of(SEAT)
    saved = state.start_from(*journal.read_state(state))
    for state in state, saved:  # noqa: B020
        journal.append(SOLD)
        journal.decide_on(state, lambda _: SOLD)
        before = Tracked.copies
        for _ in range(5):
            journal.decide_on(state, lambda _: SOLD)
            journal.decide_on(state, lambda _: [])
            journal.append(SOLD)
            together(journal, [(state, lambda _: SOLD)] * 3)
        assert Tracked.copies - before == 5 * 5


def test_equal_saved_values_share_a_cached_state_and_others_do_not(journal):
    states, calls = counting(Tracked(), Tracked.fold)
    journal.append(SOLD)
    saved, position = journal.read_state(states.of(SEAT))
    journal.append([SOLD] * 100)
    calls.clear()
    for value in saved, saved, Tracked(1), Tracked(50), saved:
        assert journal.read_state(states.of(SEAT).start_from(value, position))[0].count == value.count + 100
    assert len(calls) == 2 * 100
    saved.count = 7
    assert journal.read_state(states.of(SEAT).start_from(saved, position))[0].count == 107


def test_saving_often_fills_no_cache(journal):
    states, calls = counting(0, lambda count, _: count + 1, capacity=2)
    journal.append([Event("t", "/s", tags="other")] * 50)
    other = states.of(Query(tags="other"))
    journal.read_state(other)
    state = states.of(SEAT)
    for _ in range(30):
        journal.decide_on(state, lambda _: SOLD)
        state = state.start_from(*journal.read_state(state))
    assert journal.read_state(other)[0] == 50
    assert len(calls) == 50 + 30
    assert sorted(map(len, states._cache.values())) == [1, 4]


def test_a_start_stays_cached_while_the_program_keeps_it(journal):
    states, calls = counting(0, lambda count, _: count + 1)
    journal.append([SOLD] * 10)
    kept = [states.of(SEAT).start_from(count, 0) for count in range(1, 7)]
    for turn in range(2):
        assert [journal.read_state(state)[0] for state in [states.of(SEAT), *kept]] == list(range(10, 17))
        for count in range(4):
            journal.read_state(states.of(SEAT).start_from(100 + 4 * turn + count, 0))
    assert len(calls) == (7 + 8) * 10


def test_a_failed_fold_keeps_an_immutable_state_and_no_half_changed_one(journal):
    failures = []

    def add(items, event):
        items += [event.seq]
        if failures:
            raise failures.pop()
        return items

    journal.append([SOLD] * 10)
    numbers, calls = counting(0, lambda count, event: len(add([], event)) + count)
    lists = States([], add)
    for states, size in (numbers, int), (lists, len):
        before = size(journal.read_state(states.of(SEAT))[0])
        journal.append(SOLD)
        failures.append(KeyboardInterrupt)
        with pytest.raises(KeyboardInterrupt):
            journal.read_state(states.of(SEAT))
        assert size(journal.read_state(states.of(SEAT))[0]) == before + 1
    assert len(calls) == 12


def test_a_sentinel_survives_in_an_object_that_copies_itself(journal):
    journal.append(SOLD)
    state = States(SelfCopying(items=NOTHING, unset=NOTHING), lambda value, event: add_to_sentinel(value, event.seq))
    assert journal.read_state(state.of(SEAT))[0] == {"items": [1], "unset": NOTHING}


PRO = Box()
PLANS = {"basic": Box()}


@pytest.mark.parametrize("kind", [frozenset, dict.fromkeys])
def test_a_rule_finds_the_constants_that_a_fold_has_used_as_keys(journal, kind):
    state = States(kind(()), lambda plans, _: kind([*plans, PRO, PLANS["basic"]])).of(SEAT)
    results = together(journal, [(state, lambda plans: [] if PRO in plans and PLANS["basic"] in plans else SOLD)] * 2)
    results.append(journal.decide_on(state, lambda plans: [] if PRO in plans else SOLD))
    assert list(map(len, results)) == [1, 0, 0]


def test_a_fold_changes_no_constant_in_its_initial_set(journal):
    journal.append(SOLD)
    state = States({PRO}, add_to_member).of(SEAT)
    journal.decide_on(state, lambda _: SOLD)
    (box,) = journal.read_state(state)[0]
    assert (len(box.items), PRO.items) == (2, [])


def test_a_saved_value_that_cannot_be_compared_still_decides(journal):
    def cycle():
        value = []
        value.append(value)
        return value

    state = States([], lambda value, _: value).of(SEAT)
    assert all(journal.decide_on(state.start_from(cycle(), 0), lambda _: SOLD) for _ in range(2))


def test_an_immutable_state_is_shared_and_a_state_without_a_copy_is_explained(journal):
    journal.append(SOLD)
    nested = Shape(frozenset({(1, "a")}), (NOTHING,), None)
    assert journal.read_state(States(None, lambda *_: nested).of(SEAT))[0] is nested
    with pytest.raises(TypeError) as caught:
        journal.read_state(States(None, lambda *_: [threading.Lock()]).of(SEAT))
    assert "cannot be copied" in caught.value.__notes__[0]


def test_cold_readers_share_one_load(journal):
    journal.append([SOLD] * 3000)
    arrived = threading.Barrier(8)
    states, calls = counting(0, lambda count, _: (count % 100 or threading.Event().wait(0.001), count + 1)[1])

    def read(_):
        arrived.wait()
        return journal.read_state(states.of(SEAT))[0]

    with ThreadPoolExecutor(8) as pool:
        assert list(pool.map(read, range(8))) == [3000] * 8
    assert len(calls) == 3000


def test_waiting_callers_add_no_work_if_each_decision_needs_its_own_sync(path, monkeypatch):
    last = States(0, lambda _, event: event.seq)
    requests = States(False, lambda *_: True, capacity=0)
    loaded = []
    load = strandline._directory.group.load
    monkeypatch.setattr(strandline._directory.group, "load", lambda *all: loaded.extend(all[1]) or load(*all))
    with strandline.open(path) as journal:
        calls = [([last.of(SEAT), requests.of(Query(tags=str(n)))], lambda *_: SOLD) for n in range(200)]
        assert together(journal, calls) == [range(n + 1, n + 2) for n in range(200)]
    assert len(loaded) < 5 * 200


def fork():
    if not (child := os.fork()):
        os._exit(0)
    os.waitpid(child, 0)


def test_a_cached_state_survives_a_fork_unless_events_were_trimmed(path, command):
    states, calls = counting(0, lambda count, _: count + 1)
    with strandline.open(path) as journal:
        for count in range(1, 5):
            journal.append(SOLD)
            assert journal.read_state(states.of(SEAT))[0] == count
            fork()
        assert len(calls) == 4
        command("compact", path, "--through", "1")
        with pytest.raises(strandline.MissingEvents):
            journal.read_state(states.of(SEAT))


def test_a_cached_state_does_not_outlast_the_handles_of_its_directory(path, tmp_path):
    state = States(b"", lambda text, event: text + event.data).of(SEAT)
    with strandline.open(path) as journal:
        journal.append(SOLD)
    shutil.copytree(path, tmp_path / "earlier")
    for data in b"a", b"b":
        shutil.copytree(tmp_path / "earlier", path, dirs_exist_ok=True)
        with strandline.open(path) as journal:
            journal.append(Event("sold", "/shop", data, "seat"))
            assert journal.read_state(state)[0] == b"1" + data
