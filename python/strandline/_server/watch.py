"""Wakes the followers of a handle. One thread follows all their queries together, so waiting costs no connection.

No follower misses a match:

1. The follower arms its ticket, and then reads.
2. If this thread was following its query by then, it sees each later match, and sends a notice.
3. Otherwise, it sends a notice when it takes up the query, so the follower reads again.
"""

from __future__ import annotations

import time
from collections import Counter
from collections.abc import Sequence

from .._errors import Error
from .._native import FOLLOW_WAIT_MS, Interests
from .._notices import SLICE, Notices, Tickets
from .._store import EVERYTHING, Item
from .client import Client, Read, Request

# The seconds for which a new thread stays while the followers read again.
READ_MAX = 5
# With more values in all queries, the thread follows every event, and compares them itself.
VALUES_MAX = 1000


class _Outdated(Exception):
    """The current request lacks the query of a follower, or no follower waits any more."""


class Watch(Notices):
    # No server forgets a ticket, and a read costs more than in a directory.
    patience = 12

    def __init__(self, client: Client) -> None:
        super().__init__()
        self._client = client

    def _fetch(self) -> None:
        queries = _Queries(self.tickets)
        cursor = None
        may_wait = True
        since = time.monotonic()
        while self._is_needed():
            try:
                if cursor:
                    cursor = self._continue(queries, cursor, may_wait, since)
                else:
                    cursor = self._begin(queries)
                may_wait = True
            except _Outdated:
                # The next request does not wait, so that a stream of new queries cannot abort every request.
                may_wait = False
            except (Error, ValueError):
                cursor = None
                self._give_up()
        self.is_connected = False

    def _begin(self, queries: _Queries) -> str:
        cursor = self._client.send(Request(is_fresh=False), check=self._check_need).cursor
        queries.update()
        # Otherwise, this thread would end during a slow read, and the next one would cause another read.
        self._needed_until = time.monotonic() + READ_MAX
        self.tickets.notify(queries.numbers())
        self.is_connected = True
        return cursor

    def _continue(self, queries: _Queries, cursor: str, may_wait: bool, since: float) -> str:
        def check() -> None:
            self._check_need()
            queries.update()
            if may_wait and queries.unasked:
                raise _Outdated

        request = Request([Read(queries.ask(), cursor)], wait_ms=FOLLOW_WAIT_MS if may_wait else 0)
        # A request that replaces an outdated one does not begin the timeout again.
        answer = self._client.send(request, check=check, waited=time.monotonic() - since)
        (page,) = answer.pages
        queries.update()
        if page.has_more:
            # Reading the rest here would only delay the followers.
            self.tickets.notify_all()
        else:
            self.tickets.notify(queries.interests.matching(page.rows) | queries.unasked)
        return answer.cursor

    def _is_needed(self) -> bool:
        return super()._is_needed() and not self._client.is_closed

    def _check_need(self) -> None:
        if not self._is_needed():
            raise _Outdated

    def _give_up(self) -> None:
        """Each follower gets the error with its own request, if it concerns that follower."""
        self.is_connected = False
        self.tickets.notify_all()
        time.sleep(SLICE)


class _Queries:
    """The queries of all tickets. Only one thread uses this."""

    def __init__(self, tickets: Tickets) -> None:
        self.interests = Interests()
        # The tickets whose matches the current request may lack.
        self.unasked: set[int] = set()
        self._tickets = tickets
        self._seen_change: object = None
        self._known: dict[int, Sequence[Item]] = {}
        self._items: Counter[Item] = Counter()
        self._asked: set[Item] = set()

    def numbers(self) -> list[int]:
        return list(self._known)

    def ask(self) -> list[Item]:
        """Returns the query for the next request."""
        self.update()
        self.unasked.clear()
        self._asked = set(self._items) if self._are_few() else set(EVERYTHING)
        return list(self._asked)

    def _are_few(self) -> bool:
        if not 0 < len(self._items) <= VALUES_MAX:
            return False
        return sum(len(sources) + len(types) + len(tags) for sources, types, tags, _ in self._items) <= VALUES_MAX

    def update(self) -> None:
        """Takes up the tickets that were armed since the last call, and forgets those that have ended."""
        change = self._tickets.last_change
        if change is self._seen_change:
            return
        self._seen_change = change
        numbers = self._tickets.numbers()
        for number in self._known.keys() - numbers:
            self._remove(number)
        for number in numbers - self._known.keys():
            if ticket := self._tickets.find(number):
                self._add(number, ticket.query)

    def _add(self, number: int, query: Sequence[Item]) -> None:
        self._known[number] = query
        self.interests.insert(number, query)
        self._items.update(query)
        if not self._asked.issuperset(EVERYTHING) and not self._asked.issuperset(query):
            self.unasked.add(number)

    def _remove(self, number: int) -> None:
        self.interests.remove(number)
        for item in self._known.pop(number):
            self._items[item] -= 1
            if not self._items[item]:
                del self._items[item]
