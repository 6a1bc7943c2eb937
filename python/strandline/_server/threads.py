"""Runs the requests of async calls, so that an outage does not occupy the executor of the application."""

from __future__ import annotations

import asyncio
import contextlib
import contextvars
import time
import weakref
from collections.abc import Callable
from concurrent.futures import Future, ThreadPoolExecutor
from typing import Any, TypeVar

from .._connection import cancellation
from .._errors import Unavailable
from .._notices import SLICE, wait_at_most
from .._store import without_stop
from .client import Client

T = TypeVar("T")

# The most threads of one event loop for one list of addresses. The default executor of asyncio has the same limit.
THREADS_MAX = 32

# In these threads, the time of `time.monotonic` since which the current step has waited.
_since: contextvars.ContextVar[float | None] = contextvars.ContextVar("since", default=None)

_shared: weakref.WeakValueDictionary[object, Threads] = weakref.WeakValueDictionary()


def step_began() -> float:
    """Returns the time since which the caller has waited for this thread. In its own thread, that is now."""
    return _since.get() or time.monotonic()


class Threads:
    """An executor for each event loop. Its threads end when that loop or the last handle is dropped."""

    def __init__(self) -> None:
        # A forked child runs a new loop, and so never waits for the threads of its parent.
        self._executors: weakref.WeakKeyDictionary[object, ThreadPoolExecutor] = weakref.WeakKeyDictionary()

    @classmethod
    def shared(cls, key: object) -> Threads:
        return _shared.setdefault(key, cls())

    async def run(self, client: Client, step: Callable[[], T], since: float | None) -> T:
        """Returns the result of a step. Raises `Unavailable` if the timeout ends before a thread is free."""
        since = since or time.monotonic()
        is_over = False
        context = contextvars.copy_context()
        context.run(cancellation.set, lambda: is_over)
        context.run(_since.set, since)

        job = self._executor().submit(context.run, without_stop, step)
        try:
            await _wait(job, client, since)
            return job.result()
        finally:
            is_over = True
            job.cancel()
            # An exception of the job refers to this frame. That cycle would keep the handle and its threads alive.
            del job

    def _executor(self) -> ThreadPoolExecutor:
        loop = asyncio.get_running_loop()
        executor = self._executors.get(loop)
        if not executor:
            executor = ThreadPoolExecutor(THREADS_MAX, "strandline-request")
            self._executors[loop] = executor
        return executor


async def _wait(job: Future[Any], client: Client, since: float) -> None:
    loop = asyncio.get_running_loop()
    awake = asyncio.Event()

    def wake(_: object) -> None:
        # The loop may be closed.
        with contextlib.suppress(RuntimeError):
            loop.call_soon_threadsafe(awake.set)

    job.add_done_callback(wake)
    while True:
        seconds = client.patience(time.monotonic() - since)
        await wait_at_most(max(seconds, SLICE), awake)
        if job.done():
            return

        awake.clear()
        try:
            client.check_timeout(time.monotonic() - since)
        except Unavailable:
            # A step that has begun ends by itself. Only that step knows whether its events may be stored.
            if job.cancel():
                raise
