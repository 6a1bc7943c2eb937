"""Handles that stay open while `strandline erase` changes their journal."""

import asyncio
import contextlib
import copy
import dataclasses
import json
import os
import pickle
import subprocess

import pytest
from eventsourcing import persistence as es
from eventsourcing.dcb.api import DCBEvent
from mailers import LONG, catch_up, forge_checkpoint, running
from proxy import Proxy
from test_processes import kill
from test_receipts import interrupted  # noqa: F401

import strandline
from strandline import Condition, Event, Query, States
from strandline import eventsourcing as ours
from strandline._store import PAGE

WRITERS = ["owner", "guest", "heir", "client"]
writers = pytest.mark.parametrize("site", WRITERS, indirect=True)
readers = pytest.mark.parametrize("site", [*WRITERS, "read_only"], indirect=True)
owner_only = pytest.mark.parametrize("site", ["owner"], indirect=True)
shapes = pytest.mark.parametrize("shape", [tuple, list])

NAMES = Query(type="named")
OTHER = Event("other", "/hotel")


class Site:
    """A handle that stays open during erasures. An heir is a guest that becomes the next owner."""

    def __init__(self, kind, path, spawn, command, served):
        self._kind = kind
        self._spawn = spawn
        self._command = command
        self._served = served
        self._path = served.directories[0] if served else path
        self._owner = spawn() if kind in ("guest", "heir") else None
        if kind == "read_only":
            strandline.open(path).close()
        self.journal = strandline.open(served.address if served else path, timeout=600, read_only=kind == "read_only")

    def append(self, events):
        if self._kind != "read_only":
            return self.journal.append(events)
        with strandline.open(self._path) as writer:
            return writer.append(events)

    def add(self, *names):
        return self.append([named(name) for name in names])

    def erase(self, *numbers):
        with self.stopped():
            return self._command("erase", self._path, "--yes", *(f"--event={seq}" for seq in numbers))

    @contextlib.contextmanager
    def stopped(self):
        if self._served:
            self._served.kill()
        elif self._owner:
            kill(self._owner)
            self._owner = None
        else:
            # With this argument, the hooks of a fork run, and release the directory.
            subprocess.run(["true"], preexec_fn=os.getpid, check=True)
        yield
        if self._served:
            self._served.start()
        elif self._kind == "guest":
            self._owner = self._spawn()


@pytest.fixture
def site(request, path, spawn, command):
    served = request.getfixturevalue("alone") if request.param == "client" else None
    site = Site(request.param, path, spawn, command, served)
    with site.journal:
        yield site


def named(name):
    return Event("named", "/hotel", name, "guest")


def name_in(event):
    return None if event.is_erased else event.content.decode()


def names_in(events):
    return [name_in(event) for event in events]


def state_of(shape=tuple, query=NAMES, read=name_in):
    return States(shape(), lambda names, event: shape([*names, read(event)])).of(query)


def value_of(journal, state):
    return list(journal.read_state(state)[0])


def record(*values):
    """A rule that stores its arguments."""
    return Event("decided", "/hotel", json.dumps(values))


def recorded(journal, numbers):
    (event,) = journal.select(after=numbers[0] - 1, limit=1)
    return json.loads(event.data)


def decided_on(journal, states):
    return recorded(journal, journal.decide_on(states, record))


@readers
def test_every_read_shows_exactly_the_erased_events(site):
    expected = ["Ada", "", "strandline:erased", *["Bob"] * PAGE, ""]
    last = site.add(*expected)[-1]
    site.erase(1, last)
    expected[0] = expected[-1] = None

    journal = site.journal
    assert names_in(journal.select(NAMES)) == expected
    assert names_in(journal.select(NAMES, backwards=True)) == expected[::-1]
    assert names_in(journal.follow(NAMES, timeout=0)) == expected
    assert value_of(journal, state_of()) == expected
    (notice,) = journal.select(type="strandline-erasure")
    assert json.loads(notice.data) == {"events": [1, last]}
    assert notice.is_erased is False


@writers
def test_a_rule_gets_erased_events_and_can_append_only_plain_ones(site):
    site.add("Ada", "Bob")
    site.erase(1)
    journal = site.journal
    numbers = journal.decide(NAMES, lambda events: record(*names_in(events)))
    assert recorded(journal, numbers) == [None, "Bob"]

    state = state_of()
    erased = journal.select()[0]
    with pytest.raises(ValueError, match="the event is erased"):
        journal.decide_on(state, lambda _: erased)
    journal.decide_on(state, lambda _: Event(erased.type, erased.source, erased.data, erased.tags))
    assert value_of(journal, state) == names_in(journal.select(NAMES)) == [None, "Bob", ""]


@writers
def test_a_fold_that_asks_for_erasure_gets_a_new_event_only_once(site):
    site.add("Ada")
    answers = []
    state = state_of(read=lambda event: answers.append(event.is_erased))
    site.journal.decide_on(state, lambda _: named("Bob"))
    site.journal.read_state(state)
    assert answers == [False, False]


@owner_only
def test_an_erased_event_differs_from_an_empty_one_also_as_a_copy(site):
    site.add("")
    (empty,) = site.journal.select(NAMES)
    site.erase(1)
    (erased,) = site.journal.select(NAMES)
    # The history of a position can change with each opening.
    vars(empty)["position"] = erased.position

    assert erased != empty
    assert erased.time == empty.time
    assert dataclasses.astuple(erased) == ("named", "/hotel", b"", ("guest",), 1, erased.position)
    start = f"StoredEvent(type='named', source='/hotel', data=b'', tags=('guest',), seq=1, position={erased.position!r}"
    assert repr(empty) == f"{start})"
    assert repr(erased) == f"{start}, is_erased=True)"
    for event in empty, erased:
        for twin in copy.copy(event), copy.deepcopy(event), pickle.loads(pickle.dumps(event)):
            assert twin in {event}
            assert twin.is_erased is (event is erased)
        with pytest.raises(AttributeError):
            event.is_erased = False
    # The pickles of earlier releases have exactly these attributes.
    assert set(empty.__getstate__()) == {"type", "source", "data", "tags", "seq", "position", "_time", "_continues"}


@readers
@shapes
def test_a_cached_state_equals_a_fresh_fold_after_each_erasure(site, shape):
    expected = ["Ada", "Bob", "Cy"]
    site.add(*expected)
    state = state_of(shape)
    assert value_of(site.journal, state) == expected
    for seq in 1, 3:
        site.erase(seq)
        expected[seq - 1] = None
        assert value_of(site.journal, state) == expected


@readers
def test_a_state_of_an_erased_journal_stays_cached_until_the_next_erasure(site):
    site.add("Ada", "Bob")
    site.erase(1)
    folded = []
    state = state_of(read=folded.append)
    site.journal.read_state(state)
    with site.stopped():
        pass
    site.journal.read_state(state)
    assert names_in(folded) == [None, "Bob"]


@writers
@shapes
def test_the_only_writer_decides_on_fresh_states_after_each_erasure(site, shape):
    expected = ["Ada", "Bob"]
    site.add(*expected)
    states = [state_of(shape), state_of(shape, Query(tags="guest"))]
    for seq in 1, 2:
        # After some undisturbed decisions, the rule of a task runs without a load.
        for _ in range(3):
            site.journal.decide_on(states, lambda *_: named("Cy"))
            expected.append("Cy")
        site.erase(seq)
        expected[seq - 1] = None
        numbers = asyncio.run(site.journal.decide_on_async(states, record))
        assert recorded(site.journal, numbers) == [expected, expected]


@writers
def test_a_refusal_that_rests_on_erased_data_is_discarded(site):
    def register(names):
        if "Ada" in names:
            raise KeyError("Ada")
        return named("Ada")

    site.add("Ada")
    state = state_of()
    for _ in range(3):
        site.journal.decide_on(state, record)
    site.erase(1)
    assert asyncio.run(site.journal.decide_on_async(state, register))


@writers
@shapes
def test_a_group_combines_outdated_current_and_new_states(site, shape):
    async def decide_together(*choices):
        return await asyncio.gather(*(site.journal.decide_on_async(states, record) for states in choices))

    site.add("Ada", "Bob")
    outdated = state_of(shape)
    current = state_of(shape)
    site.journal.decide_on([outdated, current], record)
    site.erase(1)
    site.journal.read_state(current)
    choices = [[outdated, current], [outdated, state_of(shape)]] * 4
    for numbers in asyncio.run(decide_together(*choices)):
        assert recorded(site.journal, numbers) == [[None, "Bob"]] * 2


@writers
@shapes
def test_a_rule_runs_again_after_an_erasure_before_its_append(site, shape):
    def rule(names):
        if "Ada" in names:
            site.erase(1)
        return record(*names)

    site.add("Ada", "Bob")
    numbers = site.journal.decide_on(state_of(shape), rule)
    assert recorded(site.journal, numbers) == [None, "Bob"]


@readers
def test_a_load_starts_again_after_an_erasure_between_its_pages(site):
    def count_erased(count, event):
        if event.data == b"Ada":
            site.erase(1, last)
        return count + event.is_erased

    site.add("Ada")
    for _ in range(6):
        last = site.add(*["Bob" * 300] * PAGE)[-1]
    count, _ = site.journal.read_state(States(0, count_erased).of(NAMES))
    assert count == 2


@readers
def test_a_saved_start_keeps_its_value_and_folds_the_later_events_again(site):
    site.add("Ada")
    state = state_of()
    saved = state.start_from(*site.journal.read_state(state))
    assert value_of(site.journal, saved) == ["Ada"]
    site.erase(1)
    (bob,) = site.add("Bob")
    assert value_of(site.journal, saved) == ["Ada", "Bob"]
    site.erase(bob)
    assert value_of(site.journal, saved) == ["Ada", None]


@writers
def test_a_decision_combines_a_start_at_the_end_of_an_erased_journal_with_other_states(site):
    site.add("Ada", "Bob")
    site.erase(1)
    state = state_of()
    saved = state.start_from(*site.journal.read_state(state))
    assert decided_on(site.journal, [state, saved]) == [[None, "Bob"], [None, "Bob"]]
    site.erase(2)
    assert decided_on(site.journal, [state, saved]) == [[None, None], [None, "Bob"]]


@readers
def test_a_follower_and_a_position_continue_after_their_erased_event(site):
    site.add("Ada")
    follower = site.journal.follow(NAMES, timeout=0)
    (ada,) = follower
    site.add("Bob", "Cy")
    site.erase(1, 2)
    assert names_in(follower) == [None, "Cy"]
    assert names_in(site.journal.select(NAMES, after=ada.position)) == [None, "Cy"]


@writers
def test_conditions_mean_the_same_after_an_erasure(site):
    site.add("Ada")
    unchanged = site.journal.select(NAMES).unchanged()
    site.erase(1)
    site.journal.append(OTHER, unchanged)
    with pytest.raises(strandline.Conflict):
        site.journal.append(OTHER, Condition(NAMES))


@writers
def test_a_named_follower_gets_the_erased_events_that_it_has_not_passed(site):
    seen = []
    site.add("Ada")
    # This follower never waits, because a waiting process would take the directory back.
    follower = site.journal.named_follower("greeter", NAMES)
    follower.run(lambda event: follower.close() or seen.append(event))
    bob, _ = site.add("Bob", "")
    assert b"follower greeter: has not passed 1 of these events" in site.erase(1, bob)
    catch_up(site.journal.named_follower("greeter", NAMES), seen.append)
    assert names_in(seen) == ["Ada", None, ""]


@pytest.mark.parametrize("site", ["client"], indirect=True)
def test_a_running_named_follower_gets_each_notice(site):
    site.add("Ada", "Bob")
    seen = []
    follower = site.journal.named_follower("greeter")
    with running(follower, seen.append):
        for seq in 1, 2:
            assert follower.wait_caught_up(LONG)
            site.erase(seq)
        assert follower.wait_caught_up(LONG)
    assert names_in(seen) == ["Ada", "Bob", '{"events":[1]}', '{"events":[2]}']


def test_an_interrupted_append_that_is_erased_is_unconfirmed(interrupted, command, path):  # noqa: F811
    journal, _, steps = interrupted
    steps.append(lambda: command("erase", path, "--event", "2", "--yes"))
    with pytest.raises(strandline.Unconfirmed, match="erased"):
        journal.append([named("Ada"), named("Bob")])
    assert names_in(journal.select(NAMES)) == [None, "Bob"]


@pytest.mark.parametrize("site", ["client"], indirect=True)
@pytest.mark.parametrize("call", ["append", "decision", "decision on a saved start"])
def test_a_repeated_call_does_not_store_the_erased_data_again(site, alone, call):
    def erase_and_lose_answer(request, response):
        if "Bob" not in json.dumps(request):
            return response
        proxy.change = lambda _, response: response
        site.erase(2)
        return b""

    site.add("Ada")
    state = state_of()
    if call == "decision on a saved start":
        state = state.start_from(*site.journal.read_state(state))
    with Proxy(alone.address) as proxy, strandline.open(proxy.address, timeout=600) as journal:
        proxy.change = erase_and_lose_answer
        if call == "append":
            numbers = journal.append(named("Bob"))
        else:
            numbers = journal.decide_on(state, lambda _: named("Bob"))
        assert numbers == range(2, 3)
        assert value_of(journal, state) == names_in(journal.select(NAMES)) == ["Ada", None]


RECORDINGS = {
    "classic": lambda journal, data: ours.ApplicationRecorder(journal).insert_events(
        [es.StoredEvent("a", 1, "t", data)]
    ),
    "dcb": lambda journal, data: ours.DCBRecorder(journal).append([DCBEvent("t", data, ["a"])]),
}


@pytest.mark.parametrize("recorder", RECORDINGS)
@pytest.mark.parametrize("data", [b'"Ada"', b"\xff"])
def test_the_events_of_recorders_are_refused(path, command, capfd, recorder, data):
    with strandline.open(path) as journal:
        RECORDINGS[recorder](journal, data)
    before = command("export", path)
    command("erase", path, "--type", "t", "--yes", code=2)
    assert "belongs to the library `eventsourcing`" in capfd.readouterr().err
    assert command("export", path) == before


@pytest.mark.parametrize("way", ["append", "decide"])
def test_a_copied_notice_names_no_events_and_each_lost_meaning_is_logged(path, tmp_path, command, caplog, way):
    with strandline.open(path) as journal:
        journal.append([named("ann"), named("bob")])
        forge_checkpoint(journal, b"{}")
    command("erase", path, "--yes", "--event=2")
    with strandline.open(path) as journal:
        live, erased, *others = journal.select()

    with strandline.open(tmp_path / "copy") as target:
        store = target.append if way == "append" else lambda events: target.decide_on(state_of(), lambda _: events)
        caplog.clear()
        store([live])
        assert not caplog.text
        with pytest.raises(ValueError, match="the copy of event 2: the event is erased"):
            store([live, erased])
        assert len(target.select()) == 1
        store(others)
        assert target.select(source="strandline")[0].data == b'{"events":[]}'
        assert "now name no events" in caplog.text

        notice = others[-1]
        with pytest.raises(ValueError, match="reserved for `strandline erase`"):
            store([Event(notice.type, notice.source, notice.data)])
