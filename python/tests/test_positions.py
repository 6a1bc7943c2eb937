"""A position covers exactly what its reader has taken, and names its event by a digest too."""

import itertools
import shutil

import pytest
from servers import Served
from shop import OTHER, SEAT, counter, sell

import strandline
from strandline import Condition

COUNT = counter()


def numbers(events):
    return [event.seq for event in events]


def test_a_selection_continues_after_the_last_event_of_an_unfinished_loop(journal):
    journal.append([sell(1), sell(2), sell(3), OTHER])
    events = journal.select(SEAT)
    whole = events.position
    assert numbers(itertools.islice(events, 2)) == [1, 2]
    assert numbers(journal.select(SEAT, after=events.position)) == [3]
    assert journal.append(OTHER, events.unchanged()) == range(5, 6)
    assert numbers(events) == [1, 2, 3]
    assert events.position == whole

    newest = journal.select(SEAT, backwards=True)
    assert next(iter(newest)).seq == 3
    assert journal.append(sell(4), Condition(SEAT, newest.position)) == range(6, 7)


def test_the_position_of_a_selection_never_moves_back_over_events_that_were_taken(journal):
    journal.append([sell(1), sell(2), sell(3), OTHER])
    whole = journal.select(SEAT).position
    for take_all in [list, lambda events: events[:], lambda events: list(reversed(events))]:
        events = journal.select(SEAT)
        assert any(event.seq == 2 for event in events)
        assert any(event.seq == 1 for event in events)
        assert events.position.startswith("2@")
        take_all(events)
        assert any(events)
        assert events.position == whole

    page = journal.select(SEAT, limit=2)
    assert any(page)
    assert page.position.startswith("1@")


def test_counting_the_events_of_a_selection_takes_none_of_them(journal):
    journal.append([OTHER] * 5)
    events = journal.select()
    assert len(events) == 5
    assert any(event.seq == 2 for event in events)
    assert len(events) == 5
    assert [event.seq for event in journal.select(after=events.position)] == [3, 4, 5]


def test_a_slice_or_an_index_takes_only_the_events_up_to_its_own(journal):
    journal.append([OTHER] * 5)
    for index, rest in [(slice(2), [3, 4, 5]), (0, [2, 3, 4, 5]), (-1, []), (slice(0), [1, 2, 3, 4, 5])]:
        events = journal.select()
        events[index]
        assert [event.seq for event in journal.select(after=events.position)] == rest


def test_every_position_has_the_digest_of_its_event(journal):
    journal.append([sell(1), OTHER])
    journal.append([sell(3), OTHER])
    of_events = {event.seq: event.position for event in journal.select()}
    assert all("c0de" in position for position in of_events.values())
    assert journal.select(SEAT).position == of_events[4]
    assert journal.select(SEAT, limit=1).position == of_events[1]
    assert journal.select(SEAT, after=2, limit=0).position == of_events[2]
    assert journal.read_state(COUNT) == (2, of_events[4])

    assert journal.follow(SEAT, after=1).position == of_events[1]
    follower = journal.follow(SEAT, timeout=0)
    assert [follower.position for _ in follower] == [of_events[2], of_events[4]]


def assert_fits_only_the_first(journal, shared, replaced):
    assert numbers(journal.select(SEAT, after=shared)) == [2, 3]
    assert journal.read_state(COUNT.start_from(1, shared))[0] == 3
    with pytest.raises(strandline.StalePosition):
        journal.select(SEAT, after=replaced)
    with pytest.raises(strandline.StalePosition):
        next(journal.follow(SEAT, after=replaced))
    with pytest.raises(strandline.StalePosition):
        journal.read_state(COUNT.start_from(2, replaced))


def test_a_position_does_not_fit_an_earlier_plain_copy_that_has_other_events(path, tmp_path, spawn):
    def append(*seats):
        with strandline.open(path) as journal:
            journal.append([sell(seat) for seat in seats])
            return journal.select().position

    shared = append(1)
    shutil.copytree(path, tmp_path / "earlier")
    replaced = append(2)
    shutil.rmtree(path)
    shutil.copytree(tmp_path / "earlier", path)
    append(7, 8)

    for options in [{"read_only": True}, {}]:
        with strandline.open(path, **options) as journal:
            assert_fits_only_the_first(journal, shared, replaced)
    shutil.copytree(path, tmp_path / "node-0")
    with Served(tmp_path) as served, strandline.open(served.address) as client:
        assert_fits_only_the_first(client, shared, replaced)
    spawn()
    with strandline.open(path) as guest:
        assert_fits_only_the_first(guest, shared, replaced)
        with pytest.raises(strandline.StalePosition):
            guest.append(OTHER, Condition(SEAT, replaced))
