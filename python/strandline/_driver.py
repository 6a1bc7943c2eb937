"""Performs the steps of a named follower. The core makes all decisions, through `src/named/`.

The driver is a coroutine for threads too. There, its waits block, so it never suspends.
"""

from __future__ import annotations

import asyncio
import contextlib
import inspect
import logging
import math
import time
from collections.abc import Awaitable, Callable, Coroutine, Iterable, Iterator, Mapping, Sequence
from functools import partial
from typing import Any, TypeVar

from ._errors import Conflict, Error, Locked, MissingEvents, StalePosition, StorageError, Unavailable, Unconfirmed
from ._native import FollowerTask
from ._reading import Follower
from ._store import PAGE, Cursor, Draft, Item, Page, Scope, Store
from ._values import Event, StoredEvent, drafts_of, listed, stored_events

T = TypeVar("T")
# The fields of a `Scope`.
PlainScope = tuple[Sequence[Item], int, str | None]

MAY_PASS = (Unavailable, Unconfirmed, Locked, StorageError)
NEEDS_LOOP = "handler is async, so run cannot call it; use `await follower.run_async(handler)`"


class NeedsLoop(BaseException):
    """The handler of a blocking run is async. Another attempt is useless, so this ends the run like an interrupt."""


class InThread:
    """The waits of a blocking call."""

    # The seconds for which the handler may run before `give_way` is called.
    stretch = math.inf

    async def call(self, store: Store, step: Callable[[], T]) -> T:
        return step()

    async def next_event(self, follower: Follower) -> None:
        next(follower, None)

    async def sleep(self, seconds: float) -> None:
        time.sleep(seconds)  # noqa: ASYNC251

    async def give_way(self) -> None:
        pass

    async def result_of(self, pending: Awaitable[object]) -> object:
        if inspect.iscoroutine(pending):
            pending.close()
        raise NeedsLoop


class InTask:
    """The waits of an async call."""

    stretch = 0.005

    async def call(self, store: Store, step: Callable[[], T]) -> T:
        return await store.in_thread(step)

    async def next_event(self, follower: Follower) -> None:
        with contextlib.suppress(StopAsyncIteration):
            await anext(follower)

    async def sleep(self, seconds: float) -> None:
        await asyncio.sleep(seconds)

    async def give_way(self) -> None:
        await asyncio.sleep(0)

    async def result_of(self, pending: Awaitable[object]) -> object:
        return await pending


Waits = InThread | InTask


def finish(coroutine: Coroutine[Any, Any, T]) -> T:
    """Returns the result of a coroutine whose waits are `InThread`."""
    try:
        coroutine.send(None)
    except StopIteration as end:
        result: T = end.value
        return result
    raise AssertionError("the waits of a thread never suspend")


class Driver:
    """One call of `run` or `wait_caught_up`."""

    def __init__(
        self, store: Store, task: FollowerTask, waits: Waits, handler: Callable[[StoredEvent], object] | None = None
    ) -> None:
        self._store = store
        self._task = task
        self._waits = waits
        self._handler = handler
        self._is_closing = False
        # All waits share a cursor, so that the owner or the server keeps watching their query.
        self._cursor: Cursor | None = None
        self._follower: Follower | None = None
        # The last page that went forwards, and its events once the handler needs them.
        self._page: Page | None = None
        self._events: list[StoredEvent] = []
        # The error of the last call of the store, if it may pass.
        self._outage: Error | None = None
        # The exception of the handler, until the core has logged it.
        self._failure: Exception | None = None

    def close(self) -> None:
        self._is_closing = True
        if follower := self._follower:
            follower.close()

    async def drive_and_release(self) -> None:
        """After an interrupt, lets the core store the progress and release the name. A second interrupt ends that."""
        try:
            await self.drive()
        except (Exception, GeneratorExit):
            raise
        except BaseException:
            self.close()
            self._handler = None
            # Without a release, another instance takes over after the patience.
            with contextlib.suppress(Error):
                await self.drive()
            raise

    async def drive(self) -> bool:
        steps: dict[str, Callable[..., Awaitable[None]]] = {
            "search": self._search,
            "append": self._append,
            "wait": self._wait,
            "sleep": self._waits.sleep,
            "handle": self._handle,
        }
        while True:
            name, *arguments = self._next_step()
            self._write_log()
            if name == "end":
                return bool(arguments[0])
            await steps[name](*arguments)

    def _next_step(self) -> tuple[Any, ...]:
        outage = self._outage
        self._outage = None
        try:
            return self._task.next_step(self._is_closing)
        except Unavailable as error:
            if not outage:
                raise
            # The core has only one cause for all errors that may pass.
            raise type(outage)(str(error)) from None

    def _write_log(self) -> None:
        for is_error, message in self._task.take_log():
            log = logging.getLogger("strandline")
            if is_error:
                log.error("%s", message, exc_info=self._failure)
                self._failure = None
            else:
                log.warning("%s", message)

    @contextlib.contextmanager
    def _noting_failures(self) -> Iterator[None]:
        """Passes the errors of the store to the core, if it has a rule for them."""
        try:
            yield
        except (StalePosition, MissingEvents) as error:
            self._task.note_failure(type(error).__name__, str(error))
        except MAY_PASS as error:
            self._store.check_open()
            self._outage = error
            self._task.note_failure(type(error).__name__, str(error))

    async def _search(self, scope: PlainScope, limit: int | None, before: int | None, backwards: bool) -> None:
        limit = PAGE if limit is None else limit
        read = partial(self._store.page, Scope(*scope), limit, before, backwards, links=True)
        with self._noting_failures():
            page = await self._waits.call(self._store, read)
            if page.rows and page.ends is None:
                raise Locked(f"the owner of {self._store.location} is too old to state atomic batches; upgrade it")
            if not backwards:
                self._page = page
                self._events = []
            # The core reads payloads only from searches that go backwards.
            self._task.note_page(page.rows, page.ends or [], page.has_more, page.cursor or page.position, backwards)

    async def _append(self, events: Sequence[Draft], condition: PlainScope, previous: int | None) -> None:
        append = partial(self._store.append_checkpoint, events, Scope(*condition), previous)
        with self._noting_failures():
            try:
                await self._waits.call(self._store, append)
            except Conflict:
                self._task.note_done(False)
            except ValueError as error:
                self._task.note_failure("ValueError", str(error))
            else:
                self._task.note_done(True)

    async def _wait(self, fields: PlainScope, seconds: float) -> None:
        items, after, position = fields
        # The watch of a server needs hashable items.
        query = [(tuple(sources), tuple(types), tuple(tags), domain) for sources, types, tags, domain in items]
        scope = Scope(query, after, position)
        if not self._cursor or self._cursor.scope.query != query:
            self._cursor = Cursor(self._store, scope)
        self._cursor.scope = scope

        self._follower = Follower(self._cursor, seconds)
        with self._noting_failures():
            # A close may have come before the follower existed.
            if not self._is_closing:
                await self._waits.next_event(self._follower)
            self._task.note_done(True)
        self._follower = None

    async def _handle(self, start: int, end: int, seconds: float) -> None:
        handler = self._handler
        if handler is None:
            self._task.note_interrupted(1)
            return
        assert self._page
        self._events = self._events or stored_events(self._page)
        now = time.monotonic
        until = now() + seconds
        await self._waits.give_way()
        until = min(until, now() + self._waits.stretch)

        count = 0
        drafts: list[Draft] = []
        try:
            for count, event in enumerate(self._events[start:end], 1):
                result = handler(event)
                if result is not None:
                    if inspect.isawaitable(result):
                        result = await self._waits.result_of(result)
                    drafts = _drafts_in(result)
                if drafts or self._is_closing or now() >= until:
                    break
        except Exception as error:  # noqa: BLE001
            self._failure = error
            self._task.note_failed(max(count, 1), _describe(error))
        except BaseException:
            self._task.note_interrupted(max(count, 1))
            raise
        else:
            self._task.note_returned(count, drafts)


def _drafts_in(result: object) -> list[Draft]:
    if result is None:
        return []
    # These are iterable too, so an empty one would otherwise count as no events.
    is_plain_value = isinstance(result, (str, bytes, bytearray, Mapping))
    if is_plain_value or not isinstance(result, (Event, Iterable)):
        raise TypeError(
            f"the handler must return None, an Event or a list of them, not {type(result).__name__}; "
            "if that is the result of another call, do not return it"
        )
    return drafts_of(listed("the result of handler", result))


def _describe(error: Exception) -> str:
    """Returns valid Unicode for any exception."""
    name = type(error).__name__
    try:
        text = str(error)
    except Exception:  # noqa: BLE001
        text = ""
    message = f"{name}: {text}" if text else name
    return message.encode(errors="backslashreplace").decode()
