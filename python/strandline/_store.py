"""One journal in plain tuples, as in `src/request.rs`. `Journal` and the recorders make their own objects of them."""

from __future__ import annotations

import asyncio
import contextvars
import sys
import threading
import time
from collections import deque
from collections.abc import Callable, Iterator, Sequence
from typing import NamedTuple, TypeVar

from ._errors import Closed, Error
from ._link import Link, cancellation
from ._native import Request

# Sources, types, tags, domain.
Item = tuple[Sequence[str], Sequence[str], Sequence[str], int | None]
# Type, source, payload, tags, domain.
Draft = tuple[str, str, bytes, Sequence[str], int]
# Number, type, source, payload, tags, milliseconds.
Row = tuple[int, str, str, bytes, list[str], int]

T = TypeVar("T")

PAGE = 1000


class Scope(NamedTuple):
    """The events that a read or a condition covers."""

    query: Sequence[Item]
    after: int = 0
    # A position that the journal must still have.
    position: str | None = None


class Page(NamedTuple):
    """The first events of a selection."""

    rows: list[Row]
    has_more: bool
    # The number and the position at which the whole selection ends.
    end: int
    position: str


async def in_thread(call: Callable[[], T]) -> T:
    """Works like `asyncio.to_thread`, but the thread stops waiting with its task, because the exit waits for it."""
    context, is_over = contextvars.copy_context(), threading.Event()
    context.run(cancellation.set, is_over)
    try:
        return await asyncio.get_running_loop().run_in_executor(None, context.run, call)
    finally:
        is_over.set()


def position_of(seq: int, later: str) -> str:
    """Returns the position of an event in the history of a later position."""
    return f"{seq}@{later.partition('@')[2]}"


class Store:
    """A handle of one journal."""

    def __init__(self, path: str, name: str, shared: bool, timeout: float) -> None:
        # Even a healthy owner or a takeover needs a moment.
        self.name, self._timeout, self.is_closed = name, max(timeout, 1), False
        self._waits: dict[tuple[asyncio.AbstractEventLoop, int], asyncio.Task[bool]] = {}
        self.link = Link.join(path, shared, self)
        try:
            self.last()
        except BaseException:
            self.close()
            raise

    def close(self) -> None:
        self.is_closed = True
        self.link.leave(self)

    def check_open(self) -> None:
        if self.is_closed:
            raise Closed(f"{self.link.path}: the journal is closed; open it again")

    def append(self, events: Sequence[Draft], condition: Scope | None) -> range:
        self.check_open()
        return range(*self.link.call(Request.append(self.name, events, condition), self._timeout))

    def page(
        self, scope: Scope, limit: int = PAGE, before: int | None = None, backwards: bool = False, waits: bool = False
    ) -> Page:
        self.check_open()
        request = Request.read(self.name, scope, before, min(limit, PAGE), backwards, waits)
        return Page._make(self.link.call(request, self._timeout))

    def rows(self, scope: Scope, first: Page, backwards: bool = False) -> Iterator[Row]:
        """Yields the events of a page, and then the rest of its selection, in growing pages."""
        (query, after, _), (rows, has_more, end, known) = scope, first
        yield from rows
        while has_more and rows:
            start, before = (after, rows[-1][0]) if backwards else (rows[-1][0], end + 1)
            rows, has_more, _, _ = self.page(Scope(query, start, known), 4 * len(rows), before, backwards)
            yield from rows

    def last(self) -> int:
        """Returns the number of the last event."""
        return self.page(Scope(()), 0).end

    def _wait(self, last: int) -> bool:
        try:
            return self.page(Scope((), last), 0, waits=True).end > last
        except Error:
            # Each follower that still waits gets the error from its own read.
            return True

    async def has_news(self, last: int) -> bool:
        """Waits a moment for an event. Idle followers share one wait, so that they leave threads for appends."""
        loop = asyncio.get_running_loop()
        key = loop, last
        if key not in self._waits or self._waits[key].done():
            self._waits[key] = loop.create_task(in_thread(lambda: self._wait(last)))
            self._waits[key].add_done_callback(lambda _: self._waits.pop(key, None))
        return await asyncio.shield(self._waits[key])


class Cursor:
    """The place of a follower. It moves only over events that are in `rows`, or that the journal has ruled out."""

    def __init__(self, store: Store, scope: Scope) -> None:
        self.store, self.scope = store, scope
        self.rows: deque[Row] = deque()

    def take(self, page: Page) -> None:
        rows, has_more, end, known = page
        after = rows[-1][0] if has_more else max(end, self.scope.after)
        self.rows, self.scope = deque(rows), Scope(self.scope.query, after, position_of(after, known))

    def fill(self, waits: bool = True) -> None:
        # A wait in Rust would stop all greenlets of an owner.
        if waits and "gevent.monkey" in sys.modules and self.store.last() == self.scope.after:
            time.sleep(0.02)
        else:
            self.take(self.store.page(self.scope, waits=waits))
