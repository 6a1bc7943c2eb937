"""The events of a read, which are built without their constructor and share equal fields."""

import collections
import copy
import dataclasses
import itertools
import pickle
import weakref

import msgspec
import pytest

from strandline import Event, StoredEvent

FIELDS = {"type": "sold", "source": "/shop", "data": b"1", "tags": ("seat", "row"), "seq": 1}


@pytest.fixture
def pair(journal):
    """Two events that differ only in their numbers."""
    journal.append([Event("sold", "/shop", b"1", ["seat", "row"])] * 2)
    return list(journal.select())


def test_each_event_has_its_own_fields_whichever_equal_those_of_its_neighbour(journal):
    choices = itertools.product(["a", "ä"], ["/a", "/ab"], [b"", b"1"], [(), ("a",), ("a", "b"), ("ab",)])
    events = [Event(*fields) for fields in choices]
    written = [event for neighbours in itertools.product(events, repeat=2) for event in neighbours]
    journal.append(written)
    found = [Event(event.type, event.source, event.data, event.tags) for event in journal.select()]
    assert found == written


def test_a_stored_event_is_a_frozen_dataclass(pair):
    event, _ = pair
    assert type(event) is StoredEvent
    assert type(event.tags) is tuple
    assert dataclasses.asdict(event) == {**FIELDS, "position": event.position}
    assert list(vars(event)) == [*FIELDS, "position", "_time", "_continues"]
    assert weakref.ref(event)() is event
    for name in "type", "seq", "other", "__class__":
        with pytest.raises(dataclasses.FrozenInstanceError):
            setattr(event, name, None)
        with pytest.raises(dataclasses.FrozenInstanceError):
            delattr(event, name)


def test_copies_and_later_reads_equal_a_stored_event(journal, pair):
    event, other = pair
    pickled = [pickle.dumps(event, protocol) for protocol in range(pickle.HIGHEST_PROTOCOL + 1)]
    for twin in journal.select()[0], copy.copy(event), copy.deepcopy(event), *map(pickle.loads, pickled):
        assert type(twin) is StoredEvent
        assert twin in {event}
        assert twin != other
        assert repr(twin) == repr(event)
        assert vars(twin) == vars(event)


def test_a_library_gets_the_fields_that_are_not_decoded_yet(journal, pair):
    event, _ = pair
    expected = {**FIELDS, "data": "MQ==", "tags": ["seat", "row"], "position": journal.select()[0].position}
    assert msgspec.json.decode(msgspec.json.encode(event)) == expected


def test_a_pickle_has_only_plain_fields_so_that_other_releases_read_it(pair):
    event, _ = pair
    assert b"_native" not in pickle.dumps(event)
    twin = object.__new__(StoredEvent)
    vars(twin).update(FIELDS, position="1@0123456789abcdef", _time=0, _continues=True)
    assert (twin.seq, twin.content, twin.time.year, twin.continues_batch, twin.is_erased) == (
        1,
        b"1",
        1970,
        True,
        False,
    )


def test_an_event_outlives_its_journal(journal, pair):
    event, other = pair
    journal.close()
    assert (event.tags, event.seq, event.continues_batch, other.continues_batch) == (("seat", "row"), 1, True, False)


@pytest.mark.parametrize("kind", [list, tuple, iter, collections.deque, lambda tags: dict.fromkeys(tags).keys()])
def test_tags_can_be_any_iterable_of_texts(kind):
    assert Event("t", "/s", tags=kind(["a", "ä"])).tags == ("a", "ä")
    with pytest.raises(TypeError, match=r"tags\[1\] must be str, not int"):
        Event("t", "/s", tags=kind(["a", 1, "b"]))


def test_an_attribute_that_a_library_adds_stays_with_one_event(pair):
    event, other = pair
    vars(event)["cached"] = 1
    assert event.cached == 1
    assert not hasattr(other, "cached")


@pytest.mark.parametrize("backwards", [False, True])
def test_a_limit_holds_across_pages(journal, backwards):
    numbers = list(journal.append([Event("sold", "/shop")] * 2100))
    if backwards:
        numbers.reverse()
    for limit in 0, 1, 17, 999, 1000, 1001, 2100, 2101, None:
        assert [event.seq for event in journal.select(limit=limit, backwards=backwards)] == numbers[:limit]


@pytest.mark.parametrize("budget", [0, 1, 2])
def test_the_position_of_a_selection_follows_a_loop_with_a_budget(journal, pair, budget):
    selection = journal.select()
    taken = list(itertools.islice(selection, budget))
    assert [*taken, *journal.select(after=selection.position)] == pair
