"""What all recorders share: the exceptions of the library, and its way to treat a number past the end."""

from __future__ import annotations

import functools
import time
from collections import deque
from collections.abc import Callable, Iterator, Sequence
from itertools import islice
from typing import ParamSpec, TypeVar

from eventsourcing import persistence as es

from .. import _arguments as check
from .. import _errors as errors
from .._directory.store import DirectoryStore, scope_after
from .._journal import Journal
from .._native import check_unforged
from .._store import PAGE, Cursor, Draft, Item, Row, Scope
from .._values import NUMBERED_TYPES

P = ParamSpec("P")
T = TypeVar("T")

NO_SERVER = (
    "an application cannot use a server, because it needs journals of its own; to run on several machines, "
    "move its events to PostgreSQL, and set PERSISTENCE_MODULE=eventsourcing.postgres"
)


class Unconfirmed(errors.Unconfirmed, es.PersistenceError):
    """Not an `OperationalError`, because applications repeat a command after that."""


def translated(call: Callable[P, T]) -> Callable[P, T]:
    @functools.wraps(call)
    def translating(*arguments: P.args, **named: P.kwargs) -> T:
        try:
            return call(*arguments, **named)
        except errors.Conflict as error:
            raise es.IntegrityError(str(error)) from error
        except errors.Unconfirmed as error:
            raise Unconfirmed(str(error)) from error
        except (errors.Locked, errors.StorageError) as error:
            raise es.OperationalError(str(error)) from error
        except errors.Error as error:
            raise es.DatabaseError(str(error)) from error
        except (ValueError, OverflowError) as error:
            raise es.DataError(str(error)) from error

    return translating


def clamped(number: int | None) -> int:
    return min(max(number or 0, 0), check.NUMBER_MAX)


def past_end(store: DirectoryStore, after: int) -> errors.StalePosition:
    return errors.StalePosition(
        f"{store.name} ends with event {store.last()}, but a reader starts after {after}, so it would skip the events "
        "in between; after a restore, build its view again"
    )


class Recorder:
    """Stores its records in a journal that nothing else appends to."""

    def __init__(self, journal: Journal) -> None:
        store = check.instance("journal", journal, Journal)._store
        store.check_writable()
        if not isinstance(store, DirectoryStore):
            raise ValueError(f"journal must be in a directory: {NO_SERVER}")  # noqa: TRY004
        self._store = store

    def _append(self, drafts: Sequence[Draft], condition: Scope | None) -> range:
        for type, source, payload, _, _ in drafts:
            if type in NUMBERED_TYPES:
                check_unforged(type, source, payload)
        return self._store.append(drafts, condition)

    def _select(
        self, query: Sequence[Item], after: int | None, limit: int | None, before: int | None = None
    ) -> tuple[Iterator[Row], int]:
        """Also returns the number up to which the journal was searched."""
        scope = Scope(query, clamped(after))
        limit = None if limit is None else check.number("limit", limit)
        try:
            first = self._store.page(scope, PAGE if limit is None else limit, before)
        except errors.StalePosition:
            raise past_end(self._store, scope.after) from None
        return islice(self._store.rows(scope, first), limit), first.end


class Feed:
    """The events of a subscription."""

    def __init__(self, store: DirectoryStore, query: Sequence[Item], after: int | None) -> None:
        after = clamped(after)
        if after > store.last():
            raise past_end(store, after)
        self._rows: deque[Row] = deque()
        self._store = store
        self._cursor = Cursor(store, Scope(query, after))

    def next(self, is_stopped: Callable[[], bool]) -> Row:
        cursor = self._cursor
        waits = False
        try:
            while not is_stopped():
                if self._rows:
                    return self._rows.popleft()
                if not waits or cursor.store.is_closed or cursor.ticket.wait():
                    page = self._store.page(cursor.scope, ticket=cursor.ticket.arm())
                    rows = deque(page.rows)
                    scope = scope_after(cursor.scope, page)
                    # In one statement, so that an interrupt can neither skip nor repeat the page.
                    self._rows, cursor.scope = rows, scope
                    waits = not page.has_more
        except errors.Closed:
            # The garbage collector can close an application. Ending quietly would then hide events, so this raises.
            # But a runner that is collected with it stops its subscription from another thread, which takes a moment.
            time.sleep(0.1)
            if not is_stopped():
                raise
        raise StopIteration
