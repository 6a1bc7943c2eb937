"""A connection to a server. It waits in Python's own socket code, which handles Ctrl-C and works under gevent."""

from __future__ import annotations

import contextlib
import email.utils
import http.client
import io
import select
import socket
import time
from collections.abc import Callable
from typing import Any, NamedTuple, TypeVar, cast

from .._errors import Broken
from .._native import IDLE_MS, usual_response
from .addresses import Address
from .connecting import SLICE, Rotation, connect
from .signals import is_from_handler

A = TypeVar("A")
T = TypeVar("T")

# The most bytes of the first read of a response.
FIRST_BYTES = 1 << 16
# The longest answer. It has about 1 MiB of events, and the rest of an atomic batch.
ANSWER_BYTES_MAX = 128 << 20

# Gets the bytes that were sent and received so far, and returns whether the request continues. It can also raise.
Watch = Callable[[int, int], bool]


class Response(NamedTuple):
    status: int
    body: bytes
    # The header `Strandline-Store`, or an empty text.
    identity: str
    # The seconds of `Retry-After`, and the type of a response with that header.
    pause: float | None = None
    content_type: str = ""


class Connection(io.RawIOBase):
    """Carries one request at a time. `http.client` reads long and unusual responses from this stream."""

    # `__del__` also runs after an interrupt at the start of `__init__`.
    _socket: socket.socket | None = None

    def __init__(self, address: Address, rotation: Rotation) -> None:
        self._address = address
        self._rotation = rotation
        # False from a request until the end of its response, because a late response must not reach another request.
        self.is_idle = False
        # Whether the server may have got the request.
        self.has_sent = False
        self._unread = b""
        self._sent = 0
        self._received = 0
        self._watch: Watch = _never
        self._checked_at = 0.0

    def close(self) -> None:
        """`http.client` calls this after each response. Only `disconnect` closes the socket."""

    def disconnect(self) -> None:
        if self._socket:
            self._socket.close()

    __del__ = disconnect

    def is_usable(self) -> bool:
        """Whether the server has left this idle connection open, and no firewall can have forgotten it."""
        assert self._socket
        if time.monotonic() - self._checked_at > IDLE_MS / 1000:
            return False
        if not hasattr(select, "poll"):
            ready, _, _ = select.select([self._socket], [], [], 0)
            return not ready
        readable = select.poll()
        readable.register(self._socket, select.POLLIN)
        return not readable.poll(0)

    def ask(self, request: bytes, watch: Watch) -> Response:
        """Calls `watch` after each slice of time. Raises `Broken` if there is no response."""
        self.is_idle = False
        self.has_sent = False
        self._sent = 0
        self._received = 0
        self._checked_at = time.monotonic()
        self._watch = watch
        try:
            return self._ask(request)
        finally:
            # An idle connection must not keep the events of its last request.
            self._watch = _never

    def _ask(self, request: bytes) -> Response:
        if not self._socket:
            self._connect()
        self.has_sent = True
        try:
            self._send(request)
        except Broken:
            # A server that refuses a long body need not read it, but its response explains why.
            self._watch = _never
            self._checked_at = time.monotonic()
            with contextlib.suppress(Broken):
                response = self._receive()
                self.is_idle = False
                return response
            raise
        return self._receive()

    def _connect(self) -> None:
        address = self._address
        try:
            if address.scheme == "unix":
                self._socket = socket.socket(socket.AF_UNIX)
                self._socket.settimeout(SLICE)
                self._socket.connect(address.host)
            else:
                self._socket = connect(address.host, address.port, self._rotation, self._check)
                self._socket.settimeout(SLICE)
                self._socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            if address.scheme == "https":
                from . import tls

                self._socket = tls.wrapped(self._socket, address.host, address.ca_file)
                self._patiently(tls.shake_hands, self._socket)
        except OSError as error:
            if is_from_handler(error):
                raise
            raise Broken(f"the connection failed: {error}") from None

    def _send(self, request: bytes) -> None:
        assert self._socket
        unsent = memoryview(request)
        while unsent:
            sent = self._patiently(self._socket.send, unsent)
            self._sent += sent
            unsent = unsent[sent:]

    def _receive(self) -> Response:
        assert self._socket
        self._unread = self._patiently(self._socket.recv, FIRST_BYTES)
        usual = usual_response(self._unread)
        if usual is None:
            self._received += len(self._unread)
            return self._receive_any()
        self._unread = b""
        self.is_idle = True
        body, identity = usual
        return Response(200, body, identity)

    def _receive_any(self) -> Response:
        response = http.client.HTTPResponse(cast(socket.socket, self))
        try:
            response.begin()
            body = response.read(ANSWER_BYTES_MAX)
        except http.client.RemoteDisconnected:
            raise Broken("the server has closed the connection") from None
        except http.client.HTTPException as error:
            raise Broken(f"the answer is incomplete, or not HTTP ({type(error).__name__})") from None
        if len(body) == ANSWER_BYTES_MAX:
            raise Broken("the answer is longer than that of a store; check the address", is_lasting=True)
        if response.length:
            raise Broken("the server has closed the connection during its answer")
        # After a refusal, a new connection may lead to another node.
        self.is_idle = response.status == 200 and not (response.will_close or self._unread)
        identity = response.getheader("Strandline-Store", "")
        return Response(response.status, body, identity, _pause_in(response), response.getheader("Content-Type", ""))

    def makefile(self, _mode: str) -> io.BufferedReader:
        return io.BufferedReader(self)

    def readable(self) -> bool:
        return True

    def readinto(self, buffer: Any) -> int:
        assert self._socket
        if not self._unread:
            count = self._patiently(self._socket.recv_into, buffer)
            self._received += count
            return count
        count = min(len(buffer), len(self._unread))
        buffer[:count] = self._unread[:count]
        self._unread = self._unread[count:]
        return count

    def _patiently(self, transfer: Callable[[A], T], argument: A) -> T:
        while True:
            self._check()
            try:
                return transfer(argument)
            except OSError as error:
                if is_from_handler(error):
                    raise
                # The timeout of a slice has no `errno`. With one, the system has given up the connection.
                if not isinstance(error, TimeoutError) or error.errno:
                    raise Broken(f"the connection failed: {error}") from None

    def _check(self) -> None:
        now = time.monotonic()
        # A timer can expire a little early.
        if now - self._checked_at < 0.9 * SLICE:
            return
        self._checked_at = now
        if not self._watch(self._sent, self._received):
            raise Broken("the server does not answer")


def _never(_sent: int, _received: int) -> bool:
    return False


def _pause_in(response: http.client.HTTPResponse) -> float | None:
    """Reads seconds or a date. A date counts from that of the answer, because clocks differ."""
    asked = response.getheader("Retry-After")
    if not asked:
        return None
    with contextlib.suppress(ValueError):
        return float(asked)
    answered = response.getheader("Date") or email.utils.formatdate(usegmt=True)
    with contextlib.suppress(ValueError, TypeError, OverflowError):
        pause = email.utils.parsedate_to_datetime(asked) - email.utils.parsedate_to_datetime(answered)
        return pause.total_seconds()
    return None
