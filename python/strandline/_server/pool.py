"""Keeps the connections to one address open between requests, for all threads of a handle."""

from __future__ import annotations

import contextlib
import os

from .addresses import Address
from .connecting import Rotation
from .connection import Connection

# Each idle connection costs the server a file descriptor.
IDLE_MAX = 64


class Pool:
    def __init__(self, address: Address) -> None:
        self.address = address
        self._idle: list[Connection] = []
        self._rotation = Rotation()
        self._process = os.getpid()
        self._is_closed = False

    def take(self) -> Connection:
        # A fork shares the sockets of its parent.
        if self._process != os.getpid():
            self._clear()
            self._process = os.getpid()
        with contextlib.suppress(IndexError):
            while True:
                connection = self._idle.pop()
                if connection.is_usable():
                    return connection
                connection.disconnect()
        return Connection(self.address, self._rotation)

    def put_back(self, connection: Connection) -> None:
        if not connection.is_idle or len(self._idle) >= IDLE_MAX:
            connection.disconnect()
            return
        self._idle.append(connection)
        if self._is_closed:
            self._clear()

    def reconnect(self) -> None:
        """Lets the next request open a new connection, beginning with another IP address of the name."""
        self._rotation.count += 1
        self._clear()

    def close(self) -> None:
        self._is_closed = True
        self._clear()

    def _clear(self) -> None:
        # Other threads take connections meanwhile.
        with contextlib.suppress(IndexError):
            while True:
                self._idle.pop().disconnect()
