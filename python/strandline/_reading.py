"""The results of `select` and `follow`."""

from __future__ import annotations

import contextlib
import threading
import time
from collections import deque
from collections.abc import Iterator, Sequence
from itertools import chain, islice
from typing import final, overload

from . import _arguments as check
from ._errors import Closed
from ._store import PAGE, Cursor, Page, Scope, Store, in_thread, position_of
from ._values import Condition, Query, StoredEvent, stored_events


class Selection(Sequence[StoredEvent]):
    """The events that matched when `select` was called.

    A loop reads them page by page, while the journal is open. `len` and an index load them all.
    """

    position: str
    """Where the selection ends. Save it with a state that you compute from the events, and pass it as `after`."""

    def __init__(
        self, store: Store, query: Query, after: int | str, before: int | None, limit: int | None, backwards: bool
    ) -> None:
        self._store, self._query, self._limit, self._backwards = store, query, limit, backwards
        self._scope = Scope(query._items, *check.start(after))
        self._first = store.page(self._scope, PAGE if limit is None else limit, before, backwards, links=True)
        self._events: list[StoredEvent] | None = None
        end, self.position = self._first.end, self._first.position
        if limit is not None and not backwards and len(self) == limit:
            end = self[-1].seq if limit else 0
        self.position = position_of(max(end, self._scope.after), self.position)

    def unchanged(self) -> Condition:
        """Returns the condition that no matching event came after the selection."""
        return Condition(self._query, self.position)

    def _load(self) -> list[StoredEvent]:
        if self._events is None:
            self._events = list(iter(self))
        return self._events

    def _extended(self) -> Selection:
        """Returns these events and all later matches, but reads only the later ones."""
        later = Selection(self._store, self._query, self.position, None, None, False)
        later._events = self._load() + later._load()
        return later

    def __iter__(self) -> Iterator[StoredEvent]:
        if self._events is not None:
            yield from self._events
            return
        pages = self._store.pages(self._scope, self._first, self._backwards, links=True)
        yield from islice(chain.from_iterable(map(stored_events, pages)), self._limit)

    def __bool__(self) -> bool:
        return bool(self._events or self._first.rows)

    def __len__(self) -> int:
        return len(self._load())

    @overload
    def __getitem__(self, index: int) -> StoredEvent: ...
    @overload
    def __getitem__(self, index: slice) -> list[StoredEvent]: ...
    def __getitem__(self, index: int | slice) -> StoredEvent | list[StoredEvent]:
        return self._load()[index]

    def __repr__(self) -> str:
        return f"<strandline.Selection of {self._query!r} up to {self.position}>"


@final
class Follower:
    """Yields old events, and then new ones as they become durable, to one `for` or `async for` loop at a time.

    The loop ends when the follower or its journal is closed, or after the timeout. A cancelled wait loses no event.
    """

    def __init__(self, cursor: Cursor, timeout: float) -> None:
        self._cursor, self._timeout, self._is_closed = cursor, timeout, False
        self._in_use = threading.Lock()
        self._events: deque[StoredEvent] = deque()

    @property
    def position(self) -> str:
        """The position up to which all matches were yielded. It also advances over events that do not match."""
        scope = self._cursor.scope
        # Another thread may take the first event, or may have replaced the scope.
        with contextlib.suppress(IndexError):
            first = self._events[0]
            return position_of(first.seq - 1, first.position)
        return scope.position or position_of(scope.after, self._cursor.store.page(scope, 0).position)

    def close(self) -> None:
        """Ends the loop, also from another thread."""
        self._is_closed = True

    def __enter__(self) -> Follower:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def __iter__(self) -> Follower:
        return self

    def __aiter__(self) -> Follower:
        return self

    def _attempts(self) -> Iterator[bool]:
        """Yields as long as a page is needed, and says whether to wait for it."""
        deadline, waits = time.monotonic() + self._timeout, False
        while not (self._events or self._is_closed or (waits and time.monotonic() >= deadline)):
            self._cursor.store.check_open()
            yield waits
            waits = True

    @contextlib.contextmanager
    def _alone(self) -> Iterator[None]:
        if self._in_use.locked():
            raise RuntimeError("another thread or task waits for this follower; give each its own")
        with self._in_use, contextlib.suppress(Closed):
            yield

    def _read(self) -> Page:
        return self._cursor.read(links=True, waits=self._timeout > 0)

    def _take(self, page: Page) -> None:
        self._events, self._cursor.scope = deque(stored_events(page)), self._cursor.after(page)

    def _next(self, end: type[Exception]) -> StoredEvent:
        if self._is_closed or self._cursor.store.is_closed or not self._events:
            raise end
        return self._events.popleft()

    def __next__(self) -> StoredEvent:
        if not self._events:
            with self._alone():
                for waits in self._attempts():
                    if not waits or self._cursor.ticket.wait():
                        self._take(self._read())
        return self._next(StopIteration)

    async def __anext__(self) -> StoredEvent:
        with self._alone():
            for waits in self._attempts():
                if not waits or await self._cursor.ticket.wait_async():
                    self._take(await in_thread(self._read))
        return self._next(StopAsyncIteration)
