"""Waits for new events and for turns. While any caller waits, one thread fetches the notices of `src/notices.rs`."""

from __future__ import annotations

import asyncio
import contextlib
import itertools
import os
import sys
import threading
import time
import weakref
from collections.abc import Callable, Iterable
from functools import partial
from typing import TYPE_CHECKING

from ._errors import Error, OlderOwner, OwnerLeft
from ._native import Request

if TYPE_CHECKING:
    from ._link import Link

# The usual wait of one call, in seconds.
SLICE = 0.1
# The pause between requests where the owner cannot be asked to wait.
POLL = 0.02
# A caller asks again after this many seconds, before the owner forgets its ticket.
RENEWAL = 5

_numbers = itertools.count()


class Tickets:
    """The tickets that are still in use. A `WeakValueDictionary` runs Python code for each, which can swallow Ctrl-C."""

    def __init__(self) -> None:
        self._references: dict[int, weakref.ref[Ticket]] = {}

    def add(self, ticket: Ticket) -> None:
        if ticket.number not in self._references:
            self._references[ticket.number] = weakref.ref(ticket, partial(self._references.pop, ticket.number))

    def notify(self, numbers: Iterable[int]) -> None:
        for number in numbers:
            reference = self._references.get(number)
            if reference and (ticket := reference()):
                ticket.notify()

    def notify_all(self) -> None:
        self.notify(self._references.copy())


class Notices:
    """The tickets of one process in one directory."""

    def __init__(self) -> None:
        self.tickets = Tickets()
        self.process, self._owner, self._needed_until = os.getpid(), 0, 0.0
        self._thread: threading.Thread | None = None
        # Wakes each ticket that waits now.
        self.sleepers: dict[int, Callable[[], object]] = {}

    def keep_fetching(self, link: Link) -> None:
        self._needed_until = time.monotonic() + 2 * SLICE
        if not (self._thread and self._thread.is_alive()):
            self._thread = thread = threading.Thread(target=self._work, args=[link], name="strandline", daemon=True)
            thread.start()

    def pause(self) -> None:
        """Ends the thread until a caller waits again, because Python warns about a fork with threads."""
        thread, self._thread = self._thread, None
        if thread and thread.is_alive() and "gevent.monkey" not in sys.modules:
            thread.join(2 * SLICE)

    def wake(self, number: int) -> None:
        if wake := self.sleepers.get(number):
            # The caller may be awake already, or its loop may be closed.
            with contextlib.suppress(RuntimeError):
                wake()

    def _work(self, link: Link) -> None:
        try:
            self._fetch(link)
        finally:
            if self._thread is threading.current_thread():
                self._thread = None
            # A caller that still waits starts the next thread.
            for number in self.sleepers.copy():
                self.wake(number)

    def _is_needed(self) -> bool:
        # If two callers have started a thread at once, only one continues.
        if self._thread is not threading.current_thread():
            return False
        return bool(self.sleepers) or time.monotonic() < self._needed_until

    def _fetch(self, link: Link) -> None:
        while self._is_needed():
            # A wait in Rust would stop all greenlets of an owner.
            waits, known = "gevent.monkey" not in sys.modules, self._owner
            try:
                self._owner, numbers = link.ask(Request.notices(known, waits), 1)
            except (Error, OSError, OwnerLeft, OlderOwner):
                # Each caller finds the next owner, or gets its error, with its own request.
                self._owner, numbers, waits = 0, [], False
            if known and known == self._owner:
                self.tickets.notify(numbers)
            else:
                self.tickets.notify_all()
            if not waits:
                time.sleep(POLL)


class Ticket:
    """Identifies a caller to the owner. A notice only means that the caller should ask again."""

    def __init__(self, link: Link) -> None:
        self._link, self._notices, self.number = link, link.notices, next(_numbers)
        self._due = 0.0

    def arm(self) -> int:
        """Forgets earlier notices, and returns the number for the next request."""
        self._notices, self._due = self._link.notices, time.monotonic() + RENEWAL
        self._notices.tickets.add(self)
        return self.number

    def notify(self) -> None:
        self._due = 0
        self._notices.wake(self.number)

    def wait(self, seconds: float = SLICE) -> bool:
        """Waits at most this long, and returns whether to ask again."""
        if threading.current_thread() is threading.main_thread():
            # A signal does not always end the wait for a lock.
            seconds = min(seconds, SLICE)
        (asleep := threading.Lock()).acquire()
        try:
            if self._must_wait(asleep.release):
                asleep.acquire(timeout=self._limited(seconds))
        finally:
            self._notices.sleepers.pop(self.number, None)
        return self._is_due()

    async def wait_async(self, seconds: float = SLICE) -> bool:
        loop, awake = asyncio.get_running_loop(), asyncio.Event()
        timer = None
        try:
            if self._must_wait(lambda: loop.call_soon_threadsafe(awake.set)):
                timer = loop.call_later(self._limited(seconds), awake.set)
                await awake.wait()
        finally:
            self._notices.sleepers.pop(self.number, None)
            if timer:
                timer.cancel()
        return self._is_due()

    def _limited(self, seconds: float) -> float:
        left = self._due - time.monotonic()
        return min(seconds, left if left > 0 else POLL)

    def _must_wait(self, wake: Callable[[], object]) -> bool:
        self._notices.sleepers[self.number] = wake
        if self._is_due():
            return False
        try:
            self._notices.keep_fetching(self._link)
        except RuntimeError:
            # No thread can be started, for example during the exit. So the caller polls.
            self._due = 0
        return True

    def _is_due(self) -> bool:
        return time.monotonic() >= self._due or self._notices.process != os.getpid()
