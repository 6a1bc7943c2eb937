"""Takes a request to the owner of a directory: the process that holds its lock, which may be this one.

Three rules keep this safe. The lock alone decides who writes. An append is repeated only if it provably had no effect.
No process owns a shared directory while it forks, because the child would inherit the lock.
"""

from __future__ import annotations

import atexit
import contextlib
import functools
import os
import select
import socket
import sys
import threading
import time
import weakref
from collections.abc import Callable
from contextvars import ContextVar
from typing import Any

from . import _native
from ._errors import Closed, Locked, OwnerLeft, StorageError, Unconfirmed

PROTOCOL = 1
SOCKET = "python.sock"
PAUSE = 0.005
# The longest wait without a look at the cancellation, in milliseconds.
SLICE = 100

# Held while a process becomes an owner or ceases to be one, and during a fork. Signal handlers can enter it again.
_lock = threading.RLock()
_links: weakref.WeakValueDictionary[tuple[int, int, bool], Link] = weakref.WeakValueDictionary()
# Set in a thread that works for a task. It ends the thread's waits when the task is cancelled.
cancellation: ContextVar[threading.Event | None] = ContextVar("cancellation", default=None)


def _identity(path: str) -> tuple[int, int]:
    found = os.stat(path)
    return found.st_dev, found.st_ino


class Link:
    """The one way of this process to a directory, for all its handles and threads."""

    @staticmethod
    def join(path: str, shared: bool, user: object) -> Link:
        try:
            _native.create(path)
            key = (*_identity(path), shared and os.name == "posix")
            with _lock:
                link = _links[key] = _links.get(key) or Link(key)
                link._users.add(user)
                link._locate(os.path.realpath(path))
        except OSError as error:
            raise StorageError(f"{path} cannot be opened: {error}; name a directory that you can write") from error
        return link

    def __init__(self, key: tuple[int, int, bool]) -> None:
        self._key, self.is_shared = key, key[2]
        self._users: weakref.WeakSet[object] = weakref.WeakSet()
        self._process = os.getpid()
        self._owner: _native.Owner | None = None
        self._idle: list[socket.socket] = []
        # A copy that was made with hard links has the socket of its original.
        self._greeting = f"strandline {PROTOCOL} {key[0]} {key[1]}".encode()
        self._folder: int | None = None

    def _locate(self, path: str) -> None:
        if self.is_shared and self._folder is None:
            # While it is open, no new directory gets its identity. It also shortens the address, which has 107 bytes.
            self._folder = os.open(path, os.O_RDONLY)
        short = f"/proc/self/fd/{self._folder}"
        self.path, self._address = path, os.path.join(short if os.path.isdir(short) else path, SOCKET)

    def call(self, request: _native.Request, timeout: float) -> Any:
        deadline = None
        while True:
            if self._process != os.getpid():
                self.release()
            try:
                if owner := self._owner:
                    return owner.call(request)
                if connection := self._connection(timeout):
                    return self._ask(connection, request, timeout)
                if self._take_over():
                    continue
            except OwnerLeft:
                pass
            deadline = deadline or time.monotonic() + timeout
            if time.monotonic() >= deadline:
                raise Locked(
                    f"{self.path} is open in a process that does not share it with this one, such as `strandline serve`, "
                    f"one with shared=False, one of another user or release, or one whose {SOCKET} was deleted; "
                    "close it there first"
                )
            _check_cancellation()
            time.sleep(PAUSE)

    def _connection(self, timeout: float) -> socket.socket | None:
        """Returns a connection that an owner has greeted, for one thread."""
        try:
            return self._idle.pop()
        except IndexError:
            if not self.is_shared or not self._users:
                return None
        with contextlib.ExitStack() as unless_greeted, contextlib.suppress(ConnectionError):
            connection = unless_greeted.enter_context(socket.socket(socket.AF_UNIX))
            connection.setblocking(False)
            if connection.connect_ex(self._address) == 0 and self._receive(connection, timeout) == self._greeting:
                unless_greeted.pop_all()
                return connection
        return None

    def _ask(self, connection: socket.socket, request: _native.Request, timeout: float) -> Any:
        unsent = memoryview(request.encode())
        try:
            while unsent:
                try:
                    unsent = unsent[connection.send(unsent, getattr(socket, "MSG_NOSIGNAL", 0)) :]
                except BlockingIOError:
                    self._wait(connection, select.POLLOUT, timeout)
            answer = self._receive(connection, timeout)
        except BaseException as error:
            # Its late answer must not reach another request.
            connection.close()
            if isinstance(error, (ConnectionError, Locked)) and request.is_append and not unsent:
                raise Unconfirmed(
                    f"{self.path}: the process that owns it was killed or is silent, so the events may be stored; "
                    "repeat the append only under a condition that would notice them"
                ) from error
            if isinstance(error, ConnectionError):
                raise OwnerLeft from error
            raise
        self._idle.append(connection)
        if not self._users:
            self.release()
        return _native.decode(answer)

    def _receive(self, connection: socket.socket, timeout: float) -> bytes:
        """Returns a message. Only the farewell of an owner can follow it, and then the next request cannot be sent."""
        data = bytearray()
        while len(data) < (end := 8 + int.from_bytes(data[:8], "little")):
            self._wait(connection, select.POLLIN, timeout)
            if not (part := connection.recv(1 << 16)):
                raise ConnectionResetError("the owner has ended")
            data += part
        return bytes(data[8:end])

    def _wait(self, connection: socket.socket, event: int, timeout: float) -> None:
        ready = select.poll()
        ready.register(connection, event)
        # Counting slices leaves out the time for which this process is stopped.
        for _ in range(int(timeout * 1000 / SLICE)):
            if ready.poll(SLICE):
                return
            _check_cancellation()
        raise Locked(f"{self.path}: the process that owns it does not answer; resume or end it, or raise the timeout")

    def _take_over(self) -> bool:
        # A daemon thread may have ended with the lock.
        if sys.is_finalizing():
            raise Closed(f"{self.path}: the interpreter is shutting down; use `atexit` instead of `__del__`")
        with _lock:
            if not self._users:
                raise Closed(f"{self.path}: the journal is closed; open it again")
            if self._owner:
                return True
            # Opening would otherwise begin an empty journal.
            if not os.path.isdir(self.path) or _identity(self.path) != self._key[:2]:
                raise StorageError(f"{self.path} was moved or deleted; close the journal, and open it where it is now")
            try:
                owner = _native.Owner(self.path)
            except Locked as error:
                if self.is_shared:
                    return False
                raise Locked(f"{error}; processes can share it only on Unix, and all need shared=True") from None
            try:
                if self.is_shared:
                    owner.serve(self._address, self._greeting)
                self._owner = owner
            except OSError as error:
                raise StorageError(
                    f"{self.path}: {SOCKET} cannot be created: {error}; use another directory, or shared=False"
                ) from error
            finally:
                if not self._owner:
                    owner.close()
            _watch_exit(os.getpid())
            return True

    def release(self) -> None:
        """Gives up the lock and the connections. The next call finds its way again."""
        with _lock:
            owner, idle, process = self._owner, self._idle, self._process
            self._owner, self._idle, self._process = None, [], os.getpid()
            if owner and process == self._process:
                owner.close()
            # Other threads take connections without the lock.
            with contextlib.suppress(IndexError):
                while True:
                    idle.pop().close()

    def leave(self, user: object) -> None:
        self._users.discard(user)
        self._close_if_unused()

    def _close_if_unused(self, is_finalizing: Callable[[], bool] = sys.is_finalizing) -> None:
        # The collector can call this in a thread for which a fork waits. That fork releases the directory anyway.
        if is_finalizing() or self._users or not _lock.acquire(timeout=5):
            return
        try:
            if not self._users:
                self.release()
                folder, self._folder = self._folder, None
                if folder is not None:
                    os.close(folder)
        finally:
            _lock.release()

    __del__ = _close_if_unused


def _check_cancellation() -> None:
    if (event := cancellation.get()) and event.is_set():
        raise Closed("the task was cancelled")


@atexit.register
def _release_shared() -> None:
    """Answers the guests, and lets one of them take over."""
    with _lock:
        for link in list(_links.values()):
            if link.is_shared:
                link.release()


@functools.cache
def _watch_exit(process: int) -> None:
    """The children of `multiprocessing` end without `atexit`, and each has its own list of finalizers."""
    if util := sys.modules.get("multiprocessing.util"):
        util.Finalize(None, _release_shared, exitpriority=-100)


if os.name == "posix":
    # The later registration runs first.
    os.register_at_fork(before=_release_shared)
    os.register_at_fork(before=_lock.acquire, after_in_parent=_lock.release, after_in_child=_lock.release)
