"""Takes a request to one node after the other. `src/exchange.rs` decides whether it is repeated."""

from __future__ import annotations

import contextlib
import logging
import os
import time
from collections.abc import Callable, Sequence
from typing import Any, NamedTuple

from .._connection import check_cancellation
from .._errors import Broken, Closed, Unavailable, Unconfirmed, unconfirmed
from .._native import Binding, Exchange
from .._states import now
from .._store import Draft, Item, Page
from .addresses import Address
from .connection import SLICE, Connection

# Each idle connection costs the server a file descriptor.
IDLE_MAX = 64


class Read(NamedTuple):
    """The matches of a query in a range."""

    query: Sequence[Item]
    # A position or a number.
    after: str | int
    before: int | None = None
    limit: int | None = None
    backwards: bool = False
    # The number after which a cached state began.
    start: int | None = None
    # Whether the page states the positions and the batches of its events.
    positions: bool = False


class Request(NamedTuple):
    """Returns the events of the reads. If there are none, it appends."""

    reads: Sequence[Read] = ()
    events: Sequence[Draft] | None = None
    # The cursor after which the server searches an earlier attempt, if no read implies it.
    searched_after: str | None = None
    turn: int | None = None
    # Whether a node must have the events of all other nodes.
    is_fresh: bool = True
    wait_ms: int = 0


class Answer(NamedTuple):
    pages: list[Page]
    # The end of the store.
    cursor: str
    is_fresh: bool
    # The number of the first appended event, or of an event that has prevented the append.
    stored: int | None
    conflict: int | None
    # Whether the server keeps the turn after that conflict.
    has_turn: bool


def new_id() -> int:
    """Returns a number that no other process gets, not even a fork."""
    return int.from_bytes(os.urandom(16), "little")


class Client:
    """The connections of one handle, for all its threads."""

    def __init__(self, addresses: Sequence[Address], timeout: float, store_id: str | None) -> None:
        self.name = ",".join(address.name for address in addresses)
        self.is_closed = False
        # After a request has timed out, the time of `_states.now` at which it began. A success resets it to 0.
        self.silent_since = 0
        self._addresses = addresses
        self._timeout = timeout
        self._preferred = 0
        self.binding = Binding(len(addresses), store_id)
        self._is_failing = False
        self._process = os.getpid()
        self._idle: list[list[Connection]] = [[] for _ in addresses]

    def close(self) -> None:
        self.is_closed = True
        self._disconnect()

    def check_open(self) -> None:
        if self.is_closed:
            raise Closed(f"{self.name}: the journal is closed; open it again")

    def send(
        self, request: Request, timeout: float | None = None, check: Callable[[], object] = check_cancellation
    ) -> Answer:
        """Repeats a request until a server has answered, or until another attempt is useless.

        During each wait, `check` can end the request with an exception.
        """
        self.check_open()
        nodes = len(self._addresses), self._preferred
        timeout_ms = int(1000 * (timeout or self._timeout))
        exchange = Exchange(request, new_id(), self.binding, nodes, timeout_ms)

        asked_at = now()
        deadline = time.monotonic() + self._timeout
        try:
            fields = self._repeat(exchange, check)
        except Closed as error:
            if request.events:
                raise unconfirmed(error) from None
            raise
        except (Unavailable, Unconfirmed) as error:
            if time.monotonic() >= deadline - SLICE:
                self.silent_since = asked_at
            if isinstance(error, Unavailable):
                self.check_open()
            raise
        self.silent_since = 0

        page_fields, *other_fields = fields
        pages = [Page(*page) for page in page_fields]
        return Answer(pages, *other_fields)

    def _repeat(self, exchange: Exchange, check: Callable[[], object]) -> Any:
        body = exchange.body()
        while True:
            node = exchange.node
            name = self._addresses[node].name
            connection = self._connection_to(node)
            headers = exchange.begin_attempt()
            asked_pause = 0.0
            try:
                status, content, asked_pause, identity = connection.post(headers, body, exchange.limit, check)
            except Broken as broken:
                self._leave(node, broken)
                exchange.note_failure(name, str(broken), broken.is_lasting, connection.has_sent)
            else:
                if fields := exchange.note_response(name, status, content, identity):
                    self._preferred = node
                    self._is_failing = False
                    return fields
                if exchange.warning:
                    logging.getLogger("strandline").warning("%s: %s", name, exchange.warning)
            finally:
                self._put_back(node, connection)
            if self.is_closed:
                exchange.hurry()
            # Another node can answer at once.
            if len(self._addresses) > 1:
                asked_pause = 0
            asked_pause = min(asked_pause, self._timeout)
            self._pause(max(exchange.pause, asked_pause), check)

    def _leave(self, node: int, broken: Broken) -> None:
        """Lets new requests start at the next node."""
        self._preferred = (node + 1) % len(self._addresses)
        if not (self._is_failing or broken.is_lasting):
            self._is_failing = True
            logging.getLogger("strandline").warning("%s: %s; trying again", self._addresses[node].name, broken)

    def _pause(self, seconds: float, check: Callable[[], object]) -> None:
        while seconds > 0:
            check()
            time.sleep(min(seconds, SLICE))
            seconds -= SLICE

    def _connection_to(self, node: int) -> Connection:
        # A fork shares the sockets of its parent.
        if self._process != os.getpid():
            self._disconnect()
            self._process = os.getpid()
        with contextlib.suppress(IndexError):
            while True:
                connection = self._idle[node].pop()
                if connection.is_usable():
                    return connection
                connection.disconnect()
        return Connection(self._addresses[node])

    def _put_back(self, node: int, connection: Connection) -> None:
        if not connection.is_idle or len(self._idle[node]) >= IDLE_MAX:
            connection.disconnect()
            return
        self._idle[node].append(connection)
        if self.is_closed:
            self._disconnect()

    def _disconnect(self) -> None:
        for idle in self._idle:
            # Other threads take connections meanwhile.
            with contextlib.suppress(IndexError):
                while True:
                    idle.pop().disconnect()
