"""The waits of a named follower, in a thread and in a task.

The driver is a coroutine for threads too. There, its waits block, so it never suspends.
"""

from __future__ import annotations

import asyncio
import contextlib
import inspect
import math
import time
from collections.abc import Awaitable, Callable, Coroutine
from functools import partial
from typing import Any, TypeVar

from ._connection import cancellation
from ._errors import Closed
from ._notices import SLICE
from ._reading import Feed
from ._store import Store

T = TypeVar("T")
# Tells whether a call of the store must be abandoned. The call then raises `Closed`, or `Unconfirmed` for an append.
IsOverdue = Callable[[], bool]

# The seconds between two looks at the deadline while a follower is idle.
IDLE_SLICE = 1

NEEDS_LOOP = (
    "the handler or set_aside is async, so a blocking run cannot call it; "
    "use `await follower.run_async(handler)`, or `run_parallel_async` instead of `run_parallel`"
)


class WrongHandler(BaseException):
    """The handler's result has a wrong type. Retries would repeat its effects, so the run ends as by an interrupt."""


class InThread:
    """The waits of a blocking call."""

    # The seconds for which the handler may run before `give_way` is called.
    stretch = math.inf

    def is_cancelled(self) -> bool:
        return False

    def check_handler(self, handler: object) -> None:
        if inspect.iscoroutinefunction(handler):
            raise TypeError(NEEDS_LOOP)

    async def call(self, store: Store, step: Callable[[], T], is_overdue: IsOverdue) -> T:
        token = cancellation.set(is_overdue)
        try:
            return step()
        finally:
            cancellation.reset(token)

    async def next_event(self, store: Store, follower: Feed, is_overdue: IsOverdue) -> None:
        await self.call(store, partial(next, follower, None), is_overdue)

    async def sleep(self, seconds: float) -> None:
        time.sleep(seconds)  # noqa: ASYNC251

    async def give_way(self) -> None:
        pass

    async def result_of(self, pending: Awaitable[object]) -> object:
        if inspect.iscoroutine(pending):
            pending.close()
        raise WrongHandler(NEEDS_LOOP)


class InTask:
    """The waits of an async call. They ignore a cancellation of their task unless `is_cancelled` confirms it."""

    stretch = 0.005

    def __init__(self, is_cancelled: Callable[[], bool] = lambda: True) -> None:
        self.is_cancelled = is_cancelled

    def check_handler(self, handler: object) -> None:
        pass

    async def call(self, store: Store, step: Callable[[], T], is_overdue: IsOverdue) -> T:
        return await self._in_time(store.in_thread(step), is_overdue, SLICE)

    async def next_event(self, store: Store, follower: Feed, is_overdue: IsOverdue) -> None:
        async def wait() -> None:
            with contextlib.suppress(StopAsyncIteration):
                await anext(follower)

        await self._in_time(wait(), is_overdue, IDLE_SLICE)

    async def sleep(self, seconds: float) -> None:
        await self.outlast(asyncio.sleep(seconds))

    async def give_way(self) -> None:
        await self.sleep(0)

    async def result_of(self, pending: Awaitable[object]) -> object:
        return await pending

    async def outlast(self, wait: Awaitable[object]) -> None:
        try:
            await wait
        except asyncio.CancelledError:
            if self.is_cancelled():
                raise

    async def _in_time(self, call: Coroutine[Any, Any, T], is_overdue: IsOverdue, seconds: float) -> T:
        """Cancelling also ends a wait for a free thread, which the thread itself could not do."""
        task = asyncio.create_task(call)
        try:
            while True:
                await self.outlast(asyncio.wait([task], timeout=seconds))
                if task.done():
                    return task.result()
                if is_overdue():
                    raise Closed("the call was abandoned")
        finally:
            task.cancel()


Waits = InThread | InTask


def finish(coroutine: Coroutine[Any, Any, T]) -> T:
    """Returns the result of a coroutine whose waits are `InThread`."""
    try:
        coroutine.send(None)
    except StopIteration as end:
        result: T = end.value
        return result
    raise AssertionError("the waits of a thread never suspend")
