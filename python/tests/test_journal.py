"""The calls of a journal, in every place."""

import asyncio
import random
import re
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

import strandline
from strandline import Condition, Event, Query, States

EVENT = Event("sold", "/shop", "Müller", tags="seat")


def numbers(events):
    return [event.seq for event in events]


def test_an_event_is_read_as_it_was_appended(journal):
    assert journal.append([EVENT, EVENT]) == range(1, 3)
    event = journal.select()[1]
    assert (event.seq, event.type, event.source, event.tags) == (2, "sold", "/shop", ("seat",))
    assert event.data == "Müller".encode()


def test_selections_equal_a_scan(journal):
    choices = random.Random(1)
    events = [
        Event(choices.choice("ab"), choices.choice("xy"), bytes(choices.randrange(3000)), choices.sample("pqr", 2))
        for _ in range(2500)
    ]
    for first in range(0, len(events), 500):
        journal.append(events[first : first + 500])
    queries = [
        (Query(), lambda e: True),
        (Query(source=["x", "y"], tags="p"), lambda e: "p" in e.tags),
        (Query(type="a") | Query(tags=["p", "q"]), lambda e: e.type == "a" or "r" not in e.tags),
    ]
    for _ in range(60):
        (query, matches), backwards = choices.choice(queries), choices.random() < 0.5
        after, before = choices.choice([0, 1, 700, 2500]), choices.choice([None, 0, 2000, 9000])
        limit = choices.choice([None, 0, 1, 1000, 1001])
        found = [n for n, e in enumerate(events, 1) if matches(e) and after < n and (before is None or n < before)]
        selected = journal.select(query, after=after, before=before, limit=limit, backwards=backwards)
        assert numbers(selected) == sorted(found, reverse=backwards)[:limit]


def test_a_selection_and_its_condition_end_at_the_same_event(journal):
    journal.append([EVENT] * 1500)
    history = journal.select(tags="seat")
    journal.append(Event("other", "/shop"))
    journal.append(EVENT, history.unchanged())
    assert len(history) == 1500
    for outdated in history, journal.select(limit=7), journal.select(before=1502):
        with pytest.raises(strandline.Conflict):
            journal.append(EVENT, outdated.unchanged())
    assert journal.select(after=journal.select(limit=7).position)[0].seq == 8
    assert journal.append(EVENT, journal.select(limit=1, backwards=True).unchanged()) == range(1503, 1504)


def test_threads_and_tasks_sell_each_seat_once(journal):
    def rule(sold):
        return [Event("sold", "/shop", str(len(sold)), "seat")] if len(sold) < 40 else []

    async def slow_rule(sold):
        await asyncio.sleep(0)
        return rule(sold)

    async def tasks():
        return await asyncio.gather(*(journal.decide_async(Query(tags="seat"), slow_rule) for _ in range(25)))

    with ThreadPoolExecutor(8) as pool:
        threads = pool.map(lambda _: journal.decide(Query(tags="seat"), rule), range(25))
        assert sum(map(len, [*asyncio.run(tasks()), *threads])) == 40
    assert [int(event.data) for event in journal.select()] == list(range(40))


def test_a_follower_gets_old_and_new_events_until_the_journal_closes(journal):
    journal.append([EVENT, Event("other", "/shop")] * 1200)
    assert numbers(journal.follow(tags="seat", timeout=0)) == list(range(1, 2400, 2))
    follower = journal.follow(after=journal.select()[-1].position)
    with ThreadPoolExecutor() as pool:
        waiting = pool.submit(next, follower)
        journal.append(EVENT)
        assert waiting.result().seq == 2401
        waiting = pool.submit(list, follower)
        journal.close()
        assert waiting.result() == []
    with pytest.raises(strandline.Closed):
        journal.append(EVENT)


def test_a_cancelled_wait_loses_no_event(journal):
    async def run():
        followers = [journal.follow() for _ in range(50)]
        for seq in 1, 2, 3:
            waits = [asyncio.ensure_future(anext(follower)) for follower in followers]
            await asyncio.sleep(0.01)
            with pytest.raises(RuntimeError, match="give each its own"):
                await anext(followers[1])
            waits[0].cancel()
            await journal.append_async(EVENT)
            assert numbers(await asyncio.gather(anext(followers[0]), *waits[1:])) == [seq] * 50
        # This one is cancelled while its thread reads events.
        reading = asyncio.ensure_future(anext(late := journal.follow(timeout=0)))
        await asyncio.sleep(0)
        reading.cancel()
        (result,) = await asyncio.gather(reading, return_exceptions=True)
        assert numbers([result] * (not reading.cancelled()) + [event async for event in late]) == [1, 2, 3]

    asyncio.run(run())


def test_a_wrong_argument_is_named_and_nothing_is_stored(journal, path):
    for name, call in [
        ("path", lambda: strandline.open(None)),
        ("path", lambda: strandline.open("")),
        ("name", lambda: strandline.open(path, name="Bank")),
        ("timeout", lambda: strandline.open(path, timeout=float("nan"))),
        ("data", lambda: Event("t", "/s", {"a": 1})),
        ("data", lambda: Event("t", "/s", 5)),
        ("source", lambda: Event("t", "\udc80")),
        ("tags[1]", lambda: Event("t", "/s", tags=["a", 1])),
        ("events", lambda: journal.append([])),
        ("events[1]", lambda: journal.append([EVENT, None])),
        ("events[1]", lambda: journal.append([EVENT, Event("", "/s")])),
        ("events[0]", lambda: journal.append(Event("t", "/s", tags="x" * 256))),
        ("events", lambda: journal.append([Event("t", "/s", bytes(9 << 20))] * 2)),
        ("condition", lambda: journal.append(EVENT, Query())),
        ("query", lambda: Condition("seat")),
        ("query", lambda: journal.select(Query(), source="/s")),
        ("a query", lambda: Query() or Query()),
        ("source", lambda: journal.select(source=[])),
        ("after", lambda: journal.select(after="7")),
        ("after", lambda: journal.follow(after=2**64)),
        ("limit", lambda: journal.select(limit=-1)),
        ("rule", lambda: journal.decide(Query(), [EVENT])),
        ("the result of rule", lambda: journal.decide(Query(), lambda _: None)),
    ]:
        with pytest.raises((TypeError, ValueError), match=f"^{re.escape(name)}"):
            call()
    assert not journal.select()


def test_an_event_shows_whether_its_batch_has_another_match(journal):
    choices, expected = random.Random(4), []
    for size in [1, 2, 3, 2500, *choices.choices(range(1, 6), k=40)]:
        batch = choices.choices([EVENT, Event("other", "/shop")], k=size)
        journal.append(batch)
        expected += [left > 1 for left in range(batch.count(EVENT), 0, -1)]
    backwards = reversed(journal.select(tags="seat", backwards=True))
    for events in journal.follow(tags="seat", timeout=0), journal.select(tags="seat"), backwards:
        assert [event.continues_batch for event in events] == expected


def test_the_position_of_a_follower_passes_only_yielded_and_other_events(journal):
    for _ in range(2):
        journal.append([EVENT, Event("other", "/shop")])
    follower = journal.follow(tags="seat", timeout=0)
    for rest in [1, 2, 3, 4], [3, 4], []:
        assert numbers(journal.select(after=follower.position)) == rest
        next(follower, None)
    journal.append(Event("other", "/shop"))
    assert (list(follower), follower.position) == ([], journal.select().position)


def test_decide_keeps_its_events_after_a_conflict(journal):
    def rule(events):
        seen.append(events)
        if len(seen) < 3:
            journal.append(EVENT)
        return EVENT

    seen = []
    journal.append(EVENT)
    assert journal.decide(Query(), rule) == range(4, 5)
    assert list(map(numbers, seen)) == [[1], [1, 2], [1, 2, 3]]
    assert seen[0][0] is seen[2][0]


def seen_by_folds(journal, event, read):
    """Appends the event in a decision, and returns what a fold has read from it before and after it was stored."""
    seen = set()

    def fold(count, event):
        seen.add(read(event))
        return count + 1

    journal.decide_on(States(0, fold).of(Query()), lambda _: [event])
    assert seen, "no fold has seen the provisional event"
    journal.read_state(States(0, fold).of(Query()))
    return seen


ENVELOPE = b'{"specversion":"1.0","id":"1","source":"/s","type":"t",%s}'


@pytest.mark.parametrize(
    ("data", "content"),
    [
        (b'{"data": 1}', b'{"data": 1}'),
        (ENVELOPE % b'"data":{"nights": [2]}', b'{"nights": [2]}'),
        (ENVELOPE % b'"data_base64":"/w=="', b"\xff"),
    ],
)
def test_the_content_of_a_cloud_event_is_its_data(journal, data, content):
    assert seen_by_folds(journal, Event("t", "/s", data), lambda event: event.content) == {content}
    assert journal.select()[0].data == data


@pytest.mark.directory
def test_no_event_shows_the_tag_of_a_request(journal):
    event = Event("t", "/s", tags=["a", "strandline.call:" + "0f" * 16])
    assert seen_by_folds(journal, event, lambda event: event.tags) == {("a",)}


@pytest.mark.parametrize("address", [Path("http://user:secret@a:7878"), "nats://user:secret@a", "localhost:7878"])
def test_an_address_does_not_become_a_directory(tmp_path, monkeypatch, address):
    monkeypatch.chdir(tmp_path)
    with pytest.raises(ValueError, match=r"^path .* address") as raised:
        strandline.open(address)
    assert "secret" not in str(raised.value)
    assert not list(tmp_path.iterdir())


@pytest.mark.parametrize("name", ["source", "type", "tags"])
def test_an_empty_list_never_selects_the_events_of_everybody(journal, name):
    for call in Query, journal.select, journal.follow, lambda **query: journal.named_follower("mailer", **query):
        for empty in [], (), set(), iter([]):
            with pytest.raises(ValueError, match=f"^{name} is an empty list"):
                call(**{name: empty})
    with pytest.raises(TypeError, match="query excludes"):
        journal.select(Query(), **{name: []})
