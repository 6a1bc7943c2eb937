"""Followers keep atomic batches whole, and cost writers nothing while their events do not come."""

import asyncio
import random
from concurrent.futures import ThreadPoolExecutor

import pytest

import strandline
from strandline import Event, _notices

SOLD = Event("sold", "/shop", tags="seat")
OTHER = Event("other", "/shop")


def number(position):
    return int(position.partition("@")[0])


@pytest.mark.parametrize("closed", ["follower", "journal"])
@pytest.mark.parametrize("batch", [[SOLD] * 3, [SOLD] * 2500, [Event("t", "/s", bytes(600_000))] * 5], ids=len)
def test_a_close_ends_the_loop_after_the_current_batch(journal, place, path, closed, batch):
    async def collect(follower, close):
        return [close() or event.seq async for event in follower]

    if place == "cluster":
        # Its batches are limited to 900 KiB.
        batch = [Event(event.type, event.source, event.data[:150_000], event.tags) for event in batch]
    for _ in range(2):
        journal.append(batch)
    for is_async in False, True:
        with strandline.open(path) as handle:
            follower = handle.follow()
            close = follower.close if closed == "follower" else handle.close
            seen = asyncio.run(collect(follower, close)) if is_async else [close() or event.seq for event in follower]
        assert seen == list(range(1, len(batch) + 1))
        assert number(follower.position) == len(batch)


def test_the_position_is_always_between_two_batches(journal):
    choices = random.Random(3)
    ends = [0]
    for size in [1, 900, 900, 2500, *choices.choices(range(1, 6), k=60)]:
        ends.append(journal.append(choices.choices([SOLD, OTHER], k=size))[-1])
    follower = journal.follow(tags="seat", timeout=0)
    committed = 0
    seen = []
    for event in follower:
        seen.append(event.seq)
        if not event.continues_batch:
            committed = event.seq
        position = number(follower.position)
        assert position in ends
        assert committed <= position and (position < event.seq or committed == event.seq)
    assert seen == [event.seq for event in journal.select(tags="seat")]
    assert number(follower.position) == ends[-1]


def test_an_append_wakes_only_the_followers_that_it_matches(journal, place, monkeypatch):
    monkeypatch.setattr(_notices, "RENEWAL", 10**6)
    if place == "guest":
        # A late answer of the owner would wake all followers.
        ask = journal._store.link.ask
        monkeypatch.setattr(journal._store.link, "ask", lambda request, timeout: ask(request, 600))
    reads = []
    news = journal._store.news
    monkeypatch.setattr(journal._store, "news", lambda *all: reads.append(1) or news(*all))

    async def run():
        idle = [journal.follow(tags=["shop", f"user:{n}"]) for n in range(40)]
        idle += [journal.follow(source="/other"), journal.follow(type="other", tags="shop")]
        waits = [asyncio.ensure_future(anext(follower, None)) for follower in idle]
        busy = journal.follow(source="/shop")
        notices = journal._store.notices
        while not notices.is_connected or len(notices.sleepers) < len(idle):
            await asyncio.sleep(0.01)
        for _ in range(50):
            await journal.append_async(Event("sold", "/shop", tags="shop"))
            await anext(busy)
        # Each follower reads at its start, and when its process has found the owner.
        assert len(reads) <= 2 * len(idle) + 50
        await journal.append_async([OTHER, Event("sold", "/shop", tags=["user:7", "more", "shop"])])
        assert (await waits[7]).seq == 52
        journal.close()
        assert sum(event is None for event in await asyncio.gather(*waits)) == len(idle) - 1

    asyncio.run(run())


def test_a_waiting_follower_ends_at_its_close_and_passes_other_events(journal, monkeypatch):
    monkeypatch.setattr(_notices, "RENEWAL", 10**6)
    follower = journal.follow(tags="seat")
    notices = journal._store.notices
    with ThreadPoolExecutor() as pool:
        waiting = pool.submit(list, follower)
        while not notices.sleepers:
            assert not waiting.done()
        journal.append(OTHER)
        follower.close()
        assert waiting.result() == []
    follower = journal.follow(tags="seat", timeout=0.05)
    assert (list(follower), number(follower.position)) == ([], 1)
