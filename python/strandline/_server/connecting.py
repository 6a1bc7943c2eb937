"""Connects to the first IP address of a name that answers. No step waits for long without a call of `check`.

`socket.create_connection` would wait for a timeout at each silent address, and for the resolver without any limit.
"""

from __future__ import annotations

import contextlib
import ipaddress
import os
import selectors
import socket
import time
from collections import deque
from collections.abc import Callable, Sequence
from typing import Any

from .._native import RACE_MS
from .._notices import start_thread
from .signals import is_from_handler

# The longest wait without a call of `check`, in seconds.
SLICE = 0.05


class Rotation:
    """How many IP addresses go to the end of the list, because a frozen server still accepts connections."""

    count = 0


def connect(host: str, port: int, rotation: Rotation, check: Callable[[], object]) -> socket.socket:
    """Rotates the winner to the front, so that the next rotation leaves this very address."""
    before = rotation.count
    targets = deque(_resolve(host, port, check))
    targets.rotate(-before)
    with contextlib.closing(_Race(targets)) as race:
        while not (winner := race.advance()):
            check()
    rotation.count = max(rotation.count, before + race.winning_place)
    return winner


def _resolve(host: str, port: int, check: Callable[[], object]) -> Sequence[Any]:
    """Resolves the name for each connection, because it can move."""
    outcomes: list[Sequence[Any] | Exception] = []

    def look_up() -> Sequence[Any]:
        return socket.getaddrinfo(host, port, 0, socket.SOCK_STREAM)

    def look_up_in_thread() -> None:
        try:
            outcomes.append(look_up())
        except Exception as error:  # noqa: BLE001, because the caller raises it
            outcomes.append(error)

    thread = None if _is_number(host) else start_thread(look_up_in_thread, "strandline-resolver")
    if not thread:
        return look_up()
    while not outcomes:
        thread.join(SLICE)
        check()
    (outcome,) = outcomes
    if isinstance(outcome, Exception):
        raise outcome
    return outcome


def _is_number(host: str) -> bool:
    try:
        ipaddress.ip_address(host)
    except ValueError:
        return False
    return True


class _Race:
    """Each attempt begins when an earlier one has failed, or has had its head start."""

    def __init__(self, targets: deque[Any]) -> None:
        self.winning_place = 0
        self._targets = deque(enumerate(targets))
        self._next_at = 0.0
        self._failure = OSError("the name has no address")
        self._sockets: list[socket.socket] = []
        self._running = selectors.DefaultSelector()

    def close(self) -> None:
        self._running.close()
        for loser in self._sockets:
            loser.close()

    def advance(self) -> socket.socket | None:
        """Waits for one slice at most. Raises the last failure if all addresses have failed."""
        while self._targets and time.monotonic() >= self._next_at:
            self._begin(*self._targets.popleft())
        if not self._running.get_map():
            raise self._failure

        for key, _ in self._running.select(SLICE):
            runner: tuple[int, socket.socket] = key.data
            place, attempt = runner
            self._running.unregister(attempt)
            code = attempt.getsockopt(socket.SOL_SOCKET, socket.SO_ERROR)
            if not code:
                self._sockets.remove(attempt)
                self.winning_place = place
                return attempt
            self._failure = OSError(code, os.strerror(code))
            self._next_at = 0.0
        return None

    def _begin(self, place: int, target: Any) -> None:
        family, kind, protocol, _, address = target
        try:
            attempt = socket.socket(family, kind, protocol)
            self._sockets.append(attempt)
            attempt.setblocking(False)
            with contextlib.suppress(BlockingIOError):
                attempt.connect(address)
        except OSError as error:
            if is_from_handler(error):
                raise
            self._failure = error
            return
        self._running.register(attempt, selectors.EVENT_WRITE, (place, attempt))
        self._next_at = time.monotonic() + RACE_MS / 1000
