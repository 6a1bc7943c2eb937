"""The results of `select` and `follow`."""

from __future__ import annotations

import contextlib
import threading
import time
from collections.abc import Iterator, Sequence
from itertools import islice
from typing import final, overload

from . import _arguments as check
from ._errors import Closed
from ._store import PAGE, Cursor, Scope, Store, in_thread, position_of
from ._values import Condition, Query, StoredEvent, stored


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
        self._first = store.page(self._scope, PAGE if limit is None else limit, before, backwards)
        self._events: list[StoredEvent] | None = None
        _, _, end, self.position = self._first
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

    def __iter__(self) -> Iterator[StoredEvent]:
        if self._events is not None:
            yield from self._events
            return
        for row in islice(self._store.rows(self._scope, self._first, self._backwards), self._limit):
            yield stored(row, self.position)

    def __bool__(self) -> bool:
        return bool(self._first.rows)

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
        while not (self._cursor.rows or self._is_closed or (waits and time.monotonic() >= deadline)):
            yield waits
            waits = True

    @contextlib.contextmanager
    def _alone(self) -> Iterator[None]:
        if self._in_use.locked():
            raise RuntimeError("another thread or task waits for this follower; give each its own")
        with self._in_use, contextlib.suppress(Closed):
            yield

    def _next(self, end: type[Exception]) -> StoredEvent:
        if self._is_closed or self._cursor.store.is_closed or not self._cursor.rows:
            raise end
        return stored(self._cursor.rows.popleft(), str(self._cursor.scope.position))

    def __next__(self) -> StoredEvent:
        if not self._cursor.rows:
            with self._alone():
                for waits in self._attempts():
                    self._cursor.fill(waits)
        return self._next(StopIteration)

    async def __anext__(self) -> StoredEvent:
        cursor = self._cursor
        with self._alone():
            for waits in self._attempts():
                if not waits or await cursor.store.has_news(cursor.scope.after):
                    cursor.take(await in_thread(lambda: cursor.store.page(cursor.scope)))
        return self._next(StopAsyncIteration)
