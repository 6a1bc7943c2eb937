"""The reads and appends of a journal, as requests to a server.

The timeout of a call also runs while it waits behind others: for a thread, for the lock of a state, in a line, or for
a notice. So each of these waits, and the request after it, gets `since`, the time at which the call began to wait.
The client takes only the silent part of that wait off the timeout, so a busy server fails no call.
"""

from __future__ import annotations

import contextlib
import os
import time
from collections.abc import Callable, Sequence
from contextvars import ContextVar
from typing import TypeVar

from .._errors import Conflict, Error, MissingEvents, StalePosition
from .._notices import SLICE, Notices
from .._store import NOTHING, PAGE, Draft, Item, Page, Scope, Store, number_of
from .._turns import Turn
from .addresses import Address
from .client import Answer, Client, Read, Request, new_id
from .threads import Threads, step_began
from .watch import Watch

# How often an append gets a new cursor because a trim or a restore has invalidated the last one.
RENEWALS_MAX = 3

T = TypeVar("T")

# Set while a rule runs. An append inside that rule would wait for the turn of its own caller.
end_own_turn: ContextVar[Callable[[], object] | None] = ContextVar("end_own_turn", default=None)


class ServerStore(Store):
    """A handle of the journal of a server, or of a cluster. Creating it sends nothing."""

    def __init__(self, nodes: tuple[Address, ...], timeout: float, store_id: str | None) -> None:
        super().__init__(timeout)
        self.client = Client(nodes, self.timeout, store_id)
        self.location = self.client.name
        # The addresses include the token, so no handle can use the permission of another.
        self.key = nodes, store_id
        self._threads = Threads.shared(self.key)
        # The appends that wait for a turn may occupy all of the other threads.
        self.threads_with_turn = Threads.shared((self.key, "turn"))
        self._watch = Watch(self.client)
        # The end of the store in the last answer.
        self._cursor: str | None = None

    def __str__(self) -> str:
        return f"at {self.location!r}"

    def has_server_of(self, other: Store) -> bool:
        assert isinstance(other, ServerStore)
        return other is self or other.client.state.run == self.client.state.run

    @property
    def notices(self) -> Notices:
        if self._watch.process != os.getpid():
            self._watch = Watch(self.client)
        return self._watch

    def close(self) -> None:
        # A group must see that this handle is closed before it gets `Closed` from the client.
        super().close()
        self.client.close()

    async def in_thread(self, step: Callable[[], T], since: float | None = None) -> T:
        return await self._threads.run(self.client, step, since)

    def has_lost_time(self, since: float) -> bool:
        """Whether a call has spent a noticeable part of its timeout behind others."""
        waited = time.monotonic() - since
        return waited > SLICE and self.client.state.lost_of(waited) > SLICE

    def send(self, request: Request, since: float | None = None) -> Answer:
        since = since or step_began()
        answer = self.client.send(request, waited=time.monotonic() - since)
        if number_of(answer.cursor):
            self._cursor = answer.cursor
        return answer

    def append(self, events: Sequence[Draft], condition: Scope | None) -> range:
        if end_turn := end_own_turn.get():
            end_turn()
        if condition:
            request = Request([unmatched(condition)], events)
            answer = self.send(request)
            return numbers_of(answer, events)

        # With a recent cursor, the server can prove that it has not trimmed an earlier attempt.
        cursor = self._cursor
        for _ in range(RENEWALS_MAX):
            with contextlib.suppress(StalePosition, MissingEvents):
                return self._append_after(cursor, events)
            cursor = None
        return self._append_after(None, events)

    def append_checkpoint(self, events: Sequence[Draft], condition: Scope, previous: int | None) -> range:
        searched_after = None if previous is None else previous - 1
        answer = self.send(Request([unmatched(condition)], events, searched_after))
        return numbers_of(answer, events)

    def _append_after(self, cursor: str | None, events: Sequence[Draft]) -> range:
        if not cursor:
            cursor = self.send(Request(is_fresh=False)).cursor
        answer = self.send(Request(events=events, searched_after=cursor))
        return numbers_of(answer, events)

    def page(
        self, scope: Scope, limit: int = PAGE, before: int | None = None, backwards: bool = False, links: bool = False
    ) -> Page:
        limit = min(limit, PAGE)
        wanted = Read(scope.query, scope.after, before, limit, backwards, positions=True)
        # These reads have no events. They state where the whole selection begins and ends.
        start = Read(NOTHING, scope.after, limit=0)
        end = Read(NOTHING, scope.after, before, limit=0, backwards=True)
        page, at_start, at_end = self._read(scope, [wanted, start, end], before)

        irregular = {**(page.irregular or {}), scope.after: at_start.position, page.end: page.position}
        has_more = page.has_more or len(page.rows) == limit
        whole = page._replace(
            has_more=has_more, end=at_end.end, position=at_end.position, irregular=irregular, cursor=at_end.cursor
        )
        may_cut_batch = before is not None or (has_more and not backwards)
        return self._link_newest(scope, whole, backwards) if links and may_cut_batch else whole

    def _link_newest(self, scope: Scope, page: Page, backwards: bool) -> Page:
        """Notes whether the atomic batch of the newest event has a further match, which the page does not show."""
        if not page.rows:
            return page
        newest = 0 if backwards else -1
        seq = page.rows.seq(newest)
        batch_end = page.rows.batch_ends()[newest]
        if seq == batch_end:
            return page
        rest = Read(scope.query, seq, batch_end + 1, limit=1)
        (found,) = self._read(Scope(scope.query, seq, page.cursor), [rest], before=None)
        return page._replace(rows=page.rows.continued_after(newest)) if found.rows else page

    def news(self, scope: Scope, ticket: int | None, since: float) -> tuple[Page, Scope]:
        wanted = Read(scope.query, scope.after, positions=True)
        page, at_start = self._read(scope, [wanted, Read(NOTHING, scope.after, limit=0)], before=None, since=since)
        while page.has_more and not page.rows:
            rest = wanted._replace(after=page.cursor or page.end)
            (page,) = self.send(Request([rest])).pages
        assert page.irregular is not None
        page.irregular[scope.after] = at_start.position
        return page, Scope(scope.query, page.end, page.cursor)

    def _read(self, scope: Scope, reads: list[Read], before: int | None, since: float | None = None) -> list[Page]:
        """Sends reads, together with one that fails unless the store has the position of the scope."""
        if scope.position is None:
            return self.send(Request(reads), since).pages
        # A node that has this position has all earlier events.
        is_covered = before is not None and before <= number_of(scope.position) + 1
        proof = Read(NOTHING, scope.position, limit=0)
        answer = self.send(Request([proof, *reads], is_fresh=not is_covered), since)
        return answer.pages[1:]


class ServerTurn(Turn[ServerStore]):
    """The server lets each append wait for its turn. After a conflict, it keeps that turn for the next append."""

    def __init__(self, store: ServerStore, kept: int | None = None) -> None:
        super().__init__(store)
        self._number = kept or new_id()
        self._is_held = kept is not None
        self._since = time.monotonic()

    def ask(self, store: ServerStore, query: Sequence[Item]) -> bool:
        return True

    def append(self, store: ServerStore, drafts: Sequence[Draft], condition: Scope) -> range:
        answer = self.send(store, [unmatched(condition)], drafts)
        return numbers_of(answer, drafts)

    def send(self, store: ServerStore, reads: Sequence[Read], drafts: Sequence[Draft] | None) -> Answer:
        """Appends in this turn. Without events, ends the turn with a fresh read."""
        number = self._number if drafts or self._is_held else None
        self._is_held = False
        answer = store.send(Request(reads, drafts, turn=number))
        self._is_held = answer.has_turn
        return answer

    async def _in_thread(self, step: Callable[[], T], since: float | None) -> T:
        if self._is_held:
            return await self._store.threads_with_turn.run(self._store.client, step, since)
        return await self._store.in_thread(step, since)

    def hand_over(self) -> int | None:
        """Returns the number of the turn for the next attempt, if the server keeps it."""
        number = self._number if self._is_held else None
        self._is_held = False
        return number

    def leave(self, store: ServerStore) -> None:
        if number := self.hand_over():
            with contextlib.suppress(Error):
                # A call that has timed out does not wait for this request too.
                store.client.send(Request(turn=number, is_fresh=False), waited=time.monotonic() - self._since)


def unmatched(condition: Scope) -> Read:
    return Read(condition.query, condition.position or condition.after, limit=0)


def numbers_of(answer: Answer, events: Sequence[Draft]) -> range:
    if answer.stored is None:
        raise Conflict(
            f"event {answer.conflict} breaks the condition, so nothing was appended; read it, and decide again"
        )
    return range(answer.stored, answer.stored + len(events))
