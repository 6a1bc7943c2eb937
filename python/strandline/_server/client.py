"""Performs the attempts of a request. The core decides where they go, how long they wait, and whether they repeat."""

from __future__ import annotations

import functools
import logging
import os
import time
import weakref
from collections.abc import Callable, Sequence
from typing import Any, NamedTuple

from .._connection import check_cancellation
from .._errors import Broken, Closed, Unavailable, unconfirmed
from .._native import PROBE_MS, ClientState, Exchange, Outage
from .._notices import start_thread
from .._store import Draft, Item, Page
from .addresses import Address
from .connecting import SLICE
from .pool import Pool

_outages: weakref.WeakValueDictionary[object, Outage] = weakref.WeakValueDictionary()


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
    searched_after: str | int | None = None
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
        outage = _outages.setdefault((addresses, store_id), Outage())
        self.state = ClientState([address.name for address in addresses], store_id, outage)
        self._timeout = timeout
        self._pools = [Pool(address) for address in addresses]

    def close(self) -> None:
        self.is_closed = True
        self.state.close()
        for pool in self._pools:
            pool.close()

    def check_timeout(self, waited: float) -> None:
        """Raises `Unavailable` if an outage has used up the timeout of a call that has waited behind others."""
        self.state.check_timeout(self._timeout, waited)

    def patience(self, waited: float) -> float:
        """Returns the rest of the timeout of such a call."""
        return self._timeout - self.state.lost_of(waited)

    def timed_out(self) -> Unavailable:
        """Returns the error of such a call."""
        cause = f"earlier requests have had no answer for {self._timeout:g} s; check the servers"
        return Unavailable(f"no server could answer: {self.name}: {cause}")

    def check_open(self) -> None:
        if self.is_closed:
            raise Closed(f"{self.name}: the journal is closed; open it again")

    def send(self, request: Request, check: Callable[[], object] = check_cancellation, waited: float = 0.0) -> Answer:
        """Repeats a request until a server has answered, or until another attempt is useless.

        During each wait, `check` can end the request with an exception.
        """
        self.check_open()
        exchange = Exchange(request, new_id(), self.state, self._timeout, waited)
        try:
            fields = self._repeat(exchange, check)
        except Closed as error:
            if request.events:
                raise unconfirmed(error) from None
            raise
        except Unavailable:
            self.check_open()
            raise

        page_fields, *other_fields = fields
        pages = [Page(*page) for page in page_fields]
        return Answer(pages, *other_fields)

    def _repeat(self, exchange: Exchange, check: Callable[[], object]) -> Any:
        def watch(sent: int, received: int) -> bool:
            check()
            continues = exchange.continues(sent, received)
            self._run_tasks()
            return continues

        while True:
            try:
                step = exchange.next_step()
            finally:
                self._run_tasks()
            if not isinstance(step, tuple):
                check()
                time.sleep(min(step, SLICE))
                continue

            address, rest = step
            pool = self._pools[address]
            connection = pool.take()
            try:
                response = connection.ask(pool.address.head + rest, watch)
            except Broken as broken:
                exchange.note_failure(str(broken), broken.is_lasting, connection.has_sent)
            else:
                if fields := exchange.note_response(response):
                    return fields
            finally:
                pool.put_back(connection)

    def _run_tasks(self) -> None:
        for kind, address, warning in self.state.take_tasks():
            if kind == "probe":
                # No call may wait for a probe of a node that it does not need.
                start_thread(functools.partial(self._probe, address), "strandline-probe")
            elif kind == "reconnect":
                self._pools[address].reconnect()
            else:
                logging.getLogger("strandline").warning("%s", warning)

    def _probe(self, address: int) -> None:
        # Counting slices leaves out the time for which this thread does not run.
        slices = iter(range(1, round(PROBE_MS / 1000 / SLICE)))
        pool = self._pools[address]
        connection = pool.take()
        try:
            response = connection.ask(pool.address.probe, lambda *_: next(slices, None) is not None)
        except Broken:
            self.state.note_probe(address, None, "")
        else:
            self.state.note_probe(address, response.status, response.identity)
        finally:
            pool.put_back(connection)
