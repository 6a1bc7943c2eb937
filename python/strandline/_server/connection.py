"""A connection to a server. It waits in Python's own socket code, which handles Ctrl-C and works under gevent."""

from __future__ import annotations

import contextlib
import http.client
import io
import math
import select
import socket
from collections.abc import Callable
from typing import Any, NamedTuple, TypeVar, cast

from .._connection import is_from_socket
from .._errors import Broken
from .._native import usual_response
from .addresses import Address

A = TypeVar("A")
T = TypeVar("T")

# The most bytes of the first read of a response.
FIRST_BYTES = 1 << 16
# The longest wait without a look at the cancellation, in seconds.
SLICE = 0.1
# The longest answer. It has about 1 MiB of events, and the rest of an atomic batch.
ANSWER_BYTES_MAX = 128 << 20
# An attempt gets another second for this many bytes of its request.
UPLOAD_BYTES_PER_SECOND = 1_000_000


class Response(NamedTuple):
    status: int
    body: bytes
    # The seconds of `Retry-After`.
    pause: float
    # The header `Strandline-Store`, or an empty text.
    identity: str


class Connection(io.RawIOBase):
    """Carries one request at a time. `http.client` reads long and unusual responses from this stream."""

    def __init__(self, address: Address) -> None:
        self._address = address
        self._socket: socket.socket | None = None
        # False from a request until the end of its response, because a late response must not reach another request.
        self.is_idle = False
        # Whether the server may have got the whole request.
        self.has_sent = False
        self._unread = b""
        self._slices_max = 0
        self._check: Callable[[], object] = bool

    def close(self) -> None:
        """`http.client` calls this after each response. Only `disconnect` closes the socket."""

    def disconnect(self) -> None:
        if self._socket:
            self._socket.close()

    __del__ = disconnect

    def is_usable(self) -> bool:
        """Whether the server has left this idle connection open."""
        assert self._socket
        if not hasattr(select, "poll"):
            ready, _, _ = select.select([self._socket], [], [], 0)
            return not ready
        readable = select.poll()
        readable.register(self._socket, select.POLLIN)
        return not readable.poll(0)

    def post(self, headers: bytes, body: bytes, limit: float, check: Callable[[], object]) -> Response:
        """Raises `Broken` after `limit` seconds of silence. During each wait, `check` can raise its own exception."""
        self.is_idle = False
        self.has_sent = False
        self._slices_max = math.ceil((limit + len(body) / UPLOAD_BYTES_PER_SECOND) / SLICE)
        self._check = check
        if not self._socket:
            self._connect(limit)
        try:
            self._send(b"%s%d\r\n%s\r\n%s" % (self._address.head, len(body), headers, body))
        except Broken:
            # A server that refuses a long body need not read it, but its response explains why.
            self._slices_max = 1
            with contextlib.suppress(Broken):
                response = self._receive()
                self.is_idle = False
                return response
            raise
        self.has_sent = True
        return self._receive()

    def _connect(self, limit: float) -> None:
        _, scheme, host, port, _ = self._address
        try:
            if scheme == "unix":
                self._socket = socket.socket(socket.AF_UNIX)
                self._socket.settimeout(limit)
                self._socket.connect(host)
            else:
                self._socket = socket.create_connection((host, port), limit)
                self._socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            if scheme == "https":
                from .tls import secured

                self._socket = secured(self._socket, host)
        except OSError as error:
            if not is_from_socket(error):
                raise
            raise Broken(f"the connection failed: {error}") from None
        self._socket.settimeout(SLICE)

    def _send(self, request: bytes) -> None:
        assert self._socket
        unsent = memoryview(request)
        while unsent:
            sent = self._patiently(self._socket.send, unsent)
            unsent = unsent[sent:]

    def _receive(self) -> Response:
        assert self._socket
        self._unread = self._patiently(self._socket.recv, FIRST_BYTES)
        usual = usual_response(self._unread)
        if usual is None:
            return self._receive_any()
        self._unread = b""
        self.is_idle = True
        body, identity = usual
        return Response(200, body, 0, identity)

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
        self.is_idle = not (response.will_close or self._unread)
        pause = response.getheader("Retry-After", "") if response.status != 200 else ""
        seconds = float(pause) if pause.isascii() and pause.isdigit() else 0
        return Response(response.status, body, seconds, response.getheader("Strandline-Store", ""))

    def makefile(self, _mode: str) -> io.BufferedReader:
        return io.BufferedReader(self)

    def readable(self) -> bool:
        return True

    def readinto(self, buffer: Any) -> int:
        assert self._socket
        if not self._unread:
            return self._patiently(self._socket.recv_into, buffer)
        count = min(len(buffer), len(self._unread))
        buffer[:count] = self._unread[:count]
        self._unread = self._unread[count:]
        return count

    def _patiently(self, transfer: Callable[[A], T], argument: A) -> T:
        # Counting slices leaves out the time for which this process is stopped.
        for _ in range(self._slices_max):
            try:
                return transfer(argument)
            except OSError as error:
                if not is_from_socket(error):
                    raise
                # The timeout of a slice has no `errno`. With one, the system has given up the connection.
                if not isinstance(error, TimeoutError) or error.errno:
                    raise Broken(f"the connection failed: {error}") from None
            self._check()
        raise Broken("the server does not answer")
