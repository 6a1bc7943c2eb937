"""Lets the deciders of all processes take turns on an entity, which avoids conflicts.

The condition of the append keeps a decision correct. A turn only saves work, so it can safely expire.
"""

from __future__ import annotations

import contextlib
from abc import ABC, abstractmethod
from collections.abc import Callable, Sequence
from typing import Generic, TypeVar

from ._errors import Unavailable
from ._notices import Ticket
from ._store import Draft, Item, Scope, Store

S = TypeVar("S", bound=Store)
T = TypeVar("T")


class Turn(ABC, Generic[S]):
    """The turn of one decision. Each call names a store, because any handle of the journal will do."""

    def __init__(self, store: S) -> None:
        self.ticket = Ticket(store)
        self._store = store
        # Whether the owner or the server may keep a turn, or a place in the line, for this caller.
        self._is_held = False

    @abstractmethod
    def ask(self, store: S, query: Sequence[Item]) -> object:
        """Asks for the turn on a query, and returns `None` until it has come. Use it with `take`."""

    @abstractmethod
    def append(self, store: S, drafts: Sequence[Draft], condition: Scope) -> range | None:
        """Ends the turn with an append, or raises `Conflict`.

        Returns `None` while another caller has the turn of an entity that the events change. Use it with `take`.
        """

    @abstractmethod
    def leave(self, store: S) -> None:
        """Ends the turn without an append."""

    def take(self, attempt: Callable[[], T | None]) -> T:
        """Repeats an attempt, which calls `ask` or `append`, until it has a result."""
        while (result := attempt()) is None:
            while not self.ticket.wait():
                pass
        return result

    async def take_async(self, attempt: Callable[[], T | None], since: float | None = None) -> T:
        while (result := await self._in_thread(attempt, since)) is None:
            while not await self.ticket.wait_async():
                pass
        return result

    async def leave_async(self, store: S) -> None:
        if self._is_held:
            with contextlib.suppress(Unavailable):
                await self._in_thread(lambda: self.leave(store), since=None)

    async def _in_thread(self, step: Callable[[], T], since: float | None) -> T:
        return await self._store.in_thread(step, since)
