"""Lets the deciders of all processes take turns. A turn only saves work, so it expires. The condition decides."""

from __future__ import annotations

import time
from collections.abc import Callable, Sequence
from typing import TypeVar

from ._native import Request
from ._notices import Ticket
from ._store import Draft, Item, Moment, Scope, Store, in_thread

T = TypeVar("T")


class Turn:
    def __init__(self, store: Store, seconds: float = 0) -> None:
        self.ticket, self._has_asked = Ticket(store.link), False
        # How long the last attempt has taken. The next turn lasts longer than that.
        self.seconds, self._since = seconds, time.monotonic()

    def ask(self, store: Store, query: Sequence[Item]) -> Moment | None:
        """Returns the end of the journal if the turn has come."""
        self._has_asked = True
        moment = store.begin(query, self.seconds, self.ticket.arm())
        self._since = time.monotonic()
        return moment

    def take(self, attempt: Callable[[], T | None]) -> T:
        """Repeats an attempt, which calls `ask` or `append`, until it has a result."""
        while (result := attempt()) is None:
            while not self.ticket.wait():
                pass
        return result

    async def take_async(self, attempt: Callable[[], T | None]) -> T:
        while (result := await in_thread(attempt)) is None:
            while not await self.ticket.wait_async():
                pass
        return result

    def append(self, store: Store, drafts: Sequence[Draft], condition: Scope) -> range | None:
        """Ends the turn with an append. Also raises `Conflict` if another caller has the turn of the condition.

        Returns `None` while another caller has the turn of an entity that the events change. Use it with `take`.
        """
        self._has_asked = False
        self.seconds = time.monotonic() - self._since
        numbers = store.append(drafts, condition, self.ticket.arm())
        self._has_asked = not numbers
        return numbers or None

    def leave(self, store: Store) -> None:
        if self._has_asked:
            self._has_asked = False
            store.link.tell(Request.leave(store.name, self.ticket.number))

    async def leave_async(self, store: Store) -> None:
        if self._has_asked:
            await in_thread(lambda: self.leave(store))
