"""The events of a read, which are built without their constructor and share equal fields."""

import copy
import dataclasses
import itertools
import pickle
import weakref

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
