"""Followers whose position is in the journal."""

from __future__ import annotations

import asyncio
import contextlib
import os
import socket
from collections.abc import Awaitable, Callable, Hashable, Iterable, Iterator
from typing import NoReturn, final

from . import _arguments as check
from ._calls import InTasks, InThreads
from ._driver import Driver, Parallel
from ._native import CLOSING_MS, FollowerSettings
from ._store import Store
from ._values import Event, StoredEvent
from ._waits import InTask, InThread, Waits, finish

Reaction = Event | Iterable[Event] | None
SetAside = Callable[[StoredEvent, BaseException], Reaction | Awaitable[Reaction]]
Key = Callable[[StoredEvent], Hashable]


@final
class NamedFollower:
    """A follower that keeps its position in the journal, from `Journal.named_follower`.

    Any number of instances can run with the same name. One works, and another takes over if it crashes or stalls.
    Events that the handler returns are stored exactly once. Its other effects happen at least once.
    """

    def __init__(self, store: Store, name: str, settings: FollowerSettings, set_aside: SetAside | None) -> None:
        self._store = store
        self._name = name
        self._settings = settings
        self._set_aside = set_aside
        self._is_closed = False
        self._runs: set[Driver] = set()

    def run(self, handler: Callable[[StoredEvent], Reaction]) -> None:
        """Calls `handler` with each match while this instance holds the name, until `close`.

        The handler returns `None`, or the events to store with its progress. If it raises an exception, that is logged,
        and only that event is tried again, after a pause that doubles from 0.1 seconds to a minute. The call also
        outlasts a server that is down. Once it has reached its store, it outlasts a wrong store or a failed check of a
        certificate for 15 minutes.

        Raises `Refused` if a returned event matches the follower's query, unless the query names its type. Raises
        `TypeError` if the handler returns something else than events.
        """
        with self._new_run(handler, InThread()) as driver:
            finish(driver.run())

    async def run_async(self, handler: Callable[[StoredEvent], Reaction | Awaitable[Reaction]]) -> None:
        """Works like `run` without blocking the loop. The handler runs in one task of the loop, and can be `async`.

        Cancelling this call interrupts the handler, releases the name, and takes at most 15 seconds.
        """
        # Cancelling this call cancels the future at once, before any other task runs.
        ended = asyncio.get_running_loop().create_future()
        with self._new_run(handler, InTask(ended.cancelled)) as driver:
            await _run_in_own_task(driver, ended)

    def run_parallel(self, handler: Callable[[StoredEvent], Reaction], *, limit: int, key: Key) -> None:
        """Works like `run`, but handles up to `limit` events at once, in threads.

        `key` returns what an event concerns, such as the id of its order. An event starts only when the returned events
        of all earlier ones with its key are stored. If `key` raises, that is logged, and the event is handled alone.

        Returned events are stored exactly once, in the order of their causes. So a slow or failing event holds up the
        storing of later results. Later calls continue until a window of ten times the limit is full, or of
        `checkpoint_every` events. A crash repeats at most that window, and so can a close while an event fails.
        """
        with self._new_run(handler, InThread(), Parallel(limit, key, InThreads())) as driver:
            finish(driver.run())

    async def run_parallel_async(
        self, handler: Callable[[StoredEvent], Awaitable[Reaction]], *, limit: int, key: Key
    ) -> None:
        """Works like `run_parallel`, but runs each call in a task. Cancelling it works as for `run_async`."""
        ended = asyncio.get_running_loop().create_future()
        waits = InTask(ended.cancelled)
        with self._new_run(handler, waits, Parallel(limit, key, InTasks(waits))) as driver:
            await _run_in_own_task(driver, ended)

    def wait_caught_up(self, timeout: float) -> bool:
        """Waits until any instance has handled all matches that were stored before this call.

        Returns false after `timeout` seconds, or a few more if the store is silent. This only reads, so any process
        can call it.
        """
        return finish(self._wait_caught_up(timeout, InThread()))

    async def wait_caught_up_async(self, timeout: float) -> bool:
        """Works like `wait_caught_up` without blocking the loop."""
        return await self._wait_caught_up(timeout, InTask())

    def close(self) -> None:
        """Lets each run finish its atomic batch, release the name, and return. This call does not wait for that.

        With `checkpoint_every`, a run finishes only its current event. A parallel run finishes all events up to the last
        one that it has started. It then waits at most 15 seconds for the store. Any thread can call this, and so can the
        handler or a signal handler.
        """
        self._is_closed = True
        for driver in self._runs.copy():
            driver.close()

    def __reduce__(self) -> NoReturn:
        raise TypeError("a NamedFollower cannot be pickled or copied; call named_follower again with the same name")

    def __repr__(self) -> str:
        return f"<strandline.NamedFollower {self._name!r} of the journal {self._store}>"

    @contextlib.contextmanager
    def _new_run(
        self, handler: Callable[[StoredEvent], object], waits: Waits, parallel: Parallel | None = None
    ) -> Iterator[Driver]:
        holder = f"{socket.gethostname()}:{os.getpid()}:{os.urandom(8).hex()}"
        if parallel:
            check.function("key", parallel.key)
            task = self._settings.run_parallel(holder, check.number("limit", parallel.limit, least=1))
        else:
            task = self._settings.run(holder)
        driver = Driver(self._name, self._store, task, waits, handler)
        driver.set_aside = self._set_aside
        driver.parallel = parallel
        try:
            self._runs.add(driver)
            if self._is_closed:
                driver.close()
            yield driver
        finally:
            self._runs.discard(driver)
            if parallel:
                parallel.calls.end()

    async def _wait_caught_up(self, timeout: float, waits: Waits) -> bool:
        seconds = check.seconds("timeout", timeout)
        task = self._settings.wait_caught_up(round(seconds * 1000))
        return await Driver(self._name, self._store, task, waits).drive()


async def _run_in_own_task(driver: Driver, ended: asyncio.Future[None]) -> None:
    """In the caller's task, a handler could swallow its cancellation, or raise another one that looks the same."""
    worker = asyncio.create_task(_error_of(driver))
    worker.add_done_callback(lambda _: None if ended.done() else ended.set_result(None))
    try:
        await ended
    except asyncio.CancelledError:
        await _stop(driver, worker)
        raise
    error = worker.result()
    if error is not None:
        raise error


async def _error_of(driver: Driver) -> BaseException | None:
    """A task would raise `SystemExit` and `KeyboardInterrupt` in the loop, where the caller cannot catch them."""
    try:
        await driver.run()
    except GeneratorExit:
        raise
    except BaseException as error:  # noqa: BLE001
        return error
    return None


async def _stop(driver: Driver, worker: asyncio.Task[BaseException | None]) -> None:
    driver.interrupt()
    if driver.is_in_handler:
        worker.cancel()
    await _wait_for(worker, CLOSING_MS / 1000)
    # The run gives up its store after the same time, and then logs that it has not released the name.
    if not driver.is_in_handler:
        await _wait_for(worker, 1)
    worker.cancel()


async def _wait_for(worker: asyncio.Task[BaseException | None], seconds: float) -> None:
    now = asyncio.get_running_loop().time
    deadline = now() + seconds
    while not worker.done() and now() < deadline:
        # A scope of anyio cancels each further wait too.
        with contextlib.suppress(asyncio.CancelledError):
            await asyncio.wait([worker], timeout=deadline - now())
