"""The states and rules of the tests with servers."""

import asyncio
import time

from strandline import Event, Query, States

SEAT = Query(tags="seat")
OTHER = Event("other", "/shop")


def counter(kind=int):
    """Returns a state that is immutable or mutable."""
    if kind is int:
        return States(0, lambda count, _: count + 1).of(SEAT)
    return States([], lambda sold, event: sold.append(event.data) or sold).of(SEAT)


def sell(sold):
    return Event("sold", "/shop", str(sold if isinstance(sold, int) else len(sold)), "seat")


def sold(journal):
    return [int(event.data) for event in journal.select(SEAT)]


def wait_until(is_done):
    while not is_done():
        time.sleep(0.005)


def together(journal, *calls):
    """Runs the calls as one group, and returns their results and exceptions."""

    async def run():
        return await asyncio.gather(*(journal.decide_on_async(*call) for call in calls), return_exceptions=True)

    return asyncio.run(run())
