"""What all recorders share: the exceptions of the library, and its way to treat a number past the end."""

from __future__ import annotations

import functools
import logging
import time
from collections.abc import Callable, Iterator, Sequence
from itertools import islice
from typing import ParamSpec, TypeVar

from eventsourcing import persistence as es

from .. import _arguments as check
from .. import _errors as errors
from .._journal import Journal
from .._store import PAGE, Cursor, Item, Row, Scope, Store

P = ParamSpec("P")
T = TypeVar("T")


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


class Recorder:
    """Stores its records in a journal that nothing else appends to."""

    def __init__(self, journal: Journal) -> None:
        self._store = check.instance("journal", journal, Journal)._store

    def _select(
        self, query: Sequence[Item], after: int | None, limit: int | None, before: int | None = None
    ) -> tuple[Iterator[Row], int]:
        """Also returns the number up to which the journal was searched."""
        scope = Scope(query, clamped(after))
        limit = None if limit is None else check.number("limit", limit)
        try:
            first = self._store.page(scope, PAGE if limit is None else limit, before)
        except errors.StalePosition:
            return iter(()), min(self._store.last(), scope.after)
        return islice(self._store.rows(scope, first), limit), first.end


class Feed:
    """The events of a subscription."""

    def __init__(self, store: Store, query: Sequence[Item], after: int | None) -> None:
        self._after, last = clamped(after), store.last()
        if self._after > last:
            logging.getLogger("strandline").warning(
                "%s ends with event %d, but a subscription starts after %d; after a restore, build its view again",
                store.name,
                last,
                self._after,
            )
        self._cursor = Cursor(store, Scope(query, min(self._after, last)))

    def next(self, is_stopped: Callable[[], bool]) -> Row:
        try:
            while not is_stopped():
                if not self._cursor.rows:
                    self._cursor.fill()
                elif (row := self._cursor.rows.popleft())[0] > self._after:
                    return row
        except errors.Closed:
            # The collector closes an application too, and then an end would hide events. A runner that is
            # collected with it stops its subscription from another thread.
            time.sleep(0.1)
            if not is_stopped():
                raise
        raise StopIteration
