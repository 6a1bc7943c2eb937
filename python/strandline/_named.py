"""Followers whose position is in the journal."""

from __future__ import annotations

import inspect
import os
import socket
from collections.abc import Awaitable, Callable, Iterable
from typing import NoReturn, final

from . import _arguments as check
from ._driver import NEEDS_LOOP, Driver, InTask, InThread, NeedsLoop, Waits, finish
from ._native import FollowerSettings
from ._store import Scope, Store
from ._values import Event, StoredEvent

Reaction = Event | Iterable[Event] | None


@final
class NamedFollower:
    """A follower that keeps its position in the journal, from `Journal.named_follower`.

    Any number of instances can run with the same name. One works, and another takes over if it crashes or stalls.
    Events that the handler returns are stored exactly once. Its other effects happen at least once.
    """

    def __init__(self, store: Store, name: str, scope: Scope, patience: float) -> None:
        self._store = store
        self._name = name
        self._settings = FollowerSettings(name, scope, round(patience * 1000))
        self._is_closed = False
        self._runs: set[Driver] = set()

    def run(self, handler: Callable[[StoredEvent], Reaction]) -> None:
        """Calls `handler` with each match while this instance holds the name, until `close`.

        The handler returns `None`, or the events to store with its progress. If it raises an exception, that is logged,
        and an instance tries the same event again after the patience. The call also outlasts a server that is down.
        """
        if inspect.iscoroutinefunction(handler):
            raise TypeError(NEEDS_LOOP)
        try:
            finish(self._run(handler, InThread()))
        except NeedsLoop:
            raise TypeError(NEEDS_LOOP) from None

    async def run_async(self, handler: Callable[[StoredEvent], Reaction | Awaitable[Reaction]]) -> None:
        """Works like `run` without blocking the loop. The handler runs in the task, and can be `async`."""
        await self._run(handler, InTask())

    def wait_caught_up(self, timeout: float) -> bool:
        """Waits until any instance has handled all matches that were stored before this call.

        Returns false after `timeout` seconds. This only reads, so any process can call it.
        """
        return finish(self._wait_caught_up(timeout, InThread()))

    async def wait_caught_up_async(self, timeout: float) -> bool:
        """Works like `wait_caught_up` without blocking the loop."""
        return await self._wait_caught_up(timeout, InTask())

    def close(self) -> None:
        """Lets each run finish its atomic batch, release the name, and return. This call does not wait for that.

        Any thread can call it, and so can the handler or a signal handler.
        """
        self._is_closed = True
        for driver in self._runs.copy():
            driver.close()

    def __reduce__(self) -> NoReturn:
        raise TypeError("a NamedFollower cannot be pickled or copied; call named_follower again with the same name")

    def __repr__(self) -> str:
        return f"<strandline.NamedFollower {self._name!r} of the journal {self._store}>"

    async def _run(self, handler: Callable[[StoredEvent], object], waits: Waits) -> None:
        check.function("handler", handler)
        self._store.check_open()
        self._store.check_writable()
        await waits.call(self._store, self._store.check_current)
        holder = f"{socket.gethostname()}:{os.getpid()}:{os.urandom(8).hex()}"
        driver = Driver(self._store, self._settings.run(holder), waits, handler)
        try:
            self._runs.add(driver)
            if self._is_closed:
                driver.close()
            await driver.drive_and_release()
        finally:
            self._runs.discard(driver)

    async def _wait_caught_up(self, timeout: float, waits: Waits) -> bool:
        seconds = check.seconds("timeout", timeout)
        await waits.call(self._store, self._store.check_current)
        task = self._settings.wait_caught_up(round(seconds * 1000))
        return await Driver(self._store, task, waits).drive()
