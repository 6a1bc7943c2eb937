"""One journal in plain tuples, as in `src/request.rs`. `Journal` and the recorders make their own objects of them."""

from __future__ import annotations

import asyncio
import contextvars
import threading
from collections.abc import Callable, Iterator, Sequence
from typing import Any, NamedTuple, TypeVar

from ._connection import cancellation
from ._errors import Closed, Error, Interrupted, OlderOwner, unconfirmed
from ._link import Link
from ._native import Request, clock_offset, is_stored
from ._notices import Ticket, Tickets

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
    # The events after which another event of the same atomic batch matches, if the owner has stated them.
    linked: list[int] | None = None
    # For each event, the last number of its atomic batch, if the owner has stated them.
    ends: list[int] | None = None

    def links(self) -> set[int]:
        if self.linked is not None:
            return set(self.linked)
        # An owner of 0.3.0 does not state batches. But the end of the journal is never inside one.
        return {row[0] for row in (self.rows if self.has_more else self.rows[:-1])}

    def batch_ends(self) -> list[int]:
        """Returns `ends`. With an older owner, a batch seems to end at its last match, or at the end of the page."""
        if self.ends is not None:
            return self.ends
        linked = self.links()
        ends: list[int] = []
        for row in reversed(self.rows):
            ends.append(ends[-1] if ends and row[0] in linked else row[0])
        return ends[::-1]


class Moment(NamedTuple):
    """The end of a journal at the start of a decision."""

    # Differs after this process has closed the directory.
    epoch: object
    # Differs after the journal was opened again.
    opening: object
    end: int
    position: str
    has_turns: bool = True


async def in_thread(call: Callable[[], T]) -> T:
    """Works like `asyncio.to_thread`, but the thread stops waiting with its task, because the exit waits for it."""
    context, is_over = contextvars.copy_context(), threading.Event()
    context.run(cancellation.set, is_over)
    try:
        return await asyncio.get_running_loop().run_in_executor(None, context.run, _without_stop, call)
    finally:
        is_over.set()


def _without_stop(call: Callable[[], T]) -> T:
    """A future cannot hold `StopIteration`, so its task would wait for ever."""
    try:
        return call()
    except StopIteration as error:
        raise RuntimeError("a fold or an iterator has raised StopIteration") from error


def position_of(seq: int, later: str) -> str:
    """Returns the position of an event in the history of a later position."""
    return f"{seq}@{later.partition('@')[2]}"


class Store:
    """A handle of one journal."""

    def __init__(self, path: str, name: str, shared: bool, timeout: float, creates: bool | None = None) -> None:
        # Even a healthy owner or a takeover needs a moment.
        self.name, self._timeout, self.is_closed = name, max(timeout, 1), False
        # The tickets of its followers.
        self.tickets = Tickets()
        self.link = Link.join(path, shared, self, name)
        self.key = f"{self.link.key} {name}"
        # The journals of the directory, if this one was not among them when it was opened.
        self.others: list[str] | None = None
        try:
            try:
                self.others = self._call(Request.open(name, creates))
            except OlderOwner:
                self.last()
        except BaseException:
            self.close()
            raise

    def close(self) -> None:
        self.is_closed = True
        self.tickets.notify_all()
        self.link.leave(self)

    def check_open(self) -> None:
        if self.is_closed:
            raise Closed(f"{self.link.path}: the journal is closed; open it again")

    def _call(self, request: Request) -> Any:
        self.check_open()
        return self.link.call(request, self._timeout)

    def append(self, events: Sequence[Draft], condition: Scope | None, ticket: int | None = None) -> range:
        """Returns the new numbers. There are none if the ticket must wait for the turn of an entity of the events."""
        while True:
            offset = clock_offset()
            try:
                return range(*self._call(Request.append(self.name, events, condition, ticket)))
            except Interrupted as interrupted:
                first, time = interrupted.args
            if self._is_stored(events, first, time, offset):
                return range(first, first + len(events))

    def _is_stored(self, events: Sequence[Draft], first: int, time: int, offset: int | None) -> bool:
        """Lets the core compare a receipt with what the next owner has."""
        try:
            scope, last = Scope((), first - 1), self.last()
            found = list(self.rows(scope, self.page(scope, PAGE, first + len(events)))) if last >= first else []
        except (Error, OSError, ValueError) as error:
            # Any other exception would promise that nothing is stored.
            raise unconfirmed(f"the owner ended during an append, and then: {error}") from error
        if (verdict := is_stored((first, time), events, found, last, offset)) is None:
            raise unconfirmed(f"{self.link.path}: the owner ended during an append, and the clock was set back")
        return verdict

    def begin(self, query: Sequence[Item] = (), seconds: float = 0, ticket: int | None = None) -> Moment | None:
        """Returns the end of the journal, unless the ticket must wait for its turn on the query."""
        try:
            begun = self._call(Request.begin(self.name, query, int(seconds * 1000), ticket))
        except OlderOwner:
            page = self.page(Scope(()), 0)
            opening = self.link.notices, position_of(0, page.position)
            return Moment(self.link.epoch, opening, page.end, page.position, has_turns=False)
        return Moment(self.link.epoch, *begun) if begun else None

    def now(self) -> Moment:
        moment = self.begin()
        assert moment, "only a ticket can wait"
        return moment

    def page(
        self,
        scope: Scope,
        limit: int = PAGE,
        before: int | None = None,
        backwards: bool = False,
        links: bool = False,
        ticket: int | None = None,
    ) -> Page:
        return Page(*self._call(Request.read(self.name, scope, before, min(limit, PAGE), backwards, links, ticket)))

    def batches(self, scope: Scope, before: int | None = None, ticket: int | None = None) -> Page:
        """Returns a page that does not end inside an atomic batch, unless the owner is of 0.3.0."""
        page = self.page(scope, PAGE, before, links=True, ticket=ticket)
        if not page.linked or page.linked[-1] != page.rows[-1][0]:
            return page
        whole = Page([], True, page.end, page.position, [], [])
        assert whole.linked is not None and whole.ends is not None
        while True:
            linked = page.links()
            # Rows after the last complete batch are left to the next page.
            count = len(page.rows)
            while count and page.rows[count - 1][0] in linked:
                count -= 1
            whole.rows.extend(page.rows[: count or None])
            whole.ends.extend(page.batch_ends()[: count or None])
            whole.linked.extend(linked)
            if count or not page.rows:
                return whole._replace(has_more=page.has_more or count < len(page.rows))
            rest = Scope(scope.query, page.rows[-1][0], whole.position)
            page = self.page(rest, PAGE, whole.end + 1, links=True)

    def pages(self, scope: Scope, first: Page, backwards: bool = False, links: bool = False) -> Iterator[Page]:
        """Yields a page, and then the rest of its selection, in growing pages."""
        yield (page := first)
        while page.has_more and (rows := page.rows):
            start, before = (scope.after, rows[-1][0]) if backwards else (rows[-1][0], first.end + 1)
            yield (
                page := self.page(Scope(scope.query, start, first.position), 4 * len(rows), before, backwards, links)
            )

    def rows(self, scope: Scope, first: Page, backwards: bool = False) -> Iterator[Row]:
        if not first.has_more:
            return iter(first.rows)
        return (row for page in self.pages(scope, first, backwards) for row in page.rows)

    def last(self) -> int:
        """Returns the number of the last event."""
        return self.page(Scope(()), 0).end


class Cursor:
    """The place of a follower. It moves only over the events of its pages, and those that the journal has ruled out."""

    def __init__(self, store: Store, scope: Scope) -> None:
        self.store, self.scope, self.ticket = store, scope, Ticket(store.link)
        store.tickets.add(self.ticket)

    def read(self, links: bool, waits: bool = True) -> Page:
        """Returns the next page. If the caller `waits`, the ticket gets a notice of the next match."""
        ticket = self.ticket.arm() if waits else None
        if links:
            return self.store.batches(self.scope, ticket=ticket)
        return self.store.page(self.scope, ticket=ticket)

    def after(self, page: Page) -> Scope:
        after = page.rows[-1][0] if page.has_more else max(page.end, self.scope.after)
        return Scope(self.scope.query, after, position_of(after, page.position))
