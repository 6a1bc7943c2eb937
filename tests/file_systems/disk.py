"""The disk of the guest: its bytes, and the server through which the emulator reaches them."""

import mmap
import socket
import struct
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path

# mkfs.xfs refuses less than 300 MiB.
DISK_BYTES = 304 << 20


@dataclass(frozen=True)
class Write:
    offset: int
    data: bytes


@dataclass(frozen=True)
class Flush:
    pass


Request = Write | Flush


class Disk:
    """A private mapping of an image. Writes can be undone, which is much faster than a copy of the image."""

    def __init__(self, image: Path | None = None) -> None:
        self._undo: list[Write] = []
        if image is None:
            self._bytes = mmap.mmap(-1, DISK_BYTES)
            return
        with image.open("rb") as file:
            self._bytes = mmap.mmap(file.fileno(), DISK_BYTES, access=mmap.ACCESS_COPY)

    def read(self, offset: int, length: int) -> bytes:
        return self._bytes[offset : offset + length]

    def write(self, write: Write) -> None:
        self._undo.append(Write(write.offset, self.read(write.offset, len(write.data))))
        self._store(write)

    def now(self) -> int:
        """Returns a moment for `back_to`."""
        return len(self._undo)

    def back_to(self, moment: int) -> None:
        while len(self._undo) > moment:
            self._store(self._undo.pop())

    def _store(self, write: Write) -> None:
        self._bytes[write.offset : write.offset + len(write.data)] = write.data


class NbdServer:
    """Serves a disk with the old style of the NBD protocol, which needs no negotiation."""

    OLD_STYLE = 0x420281861253
    OFFERS_FLUSH = 0b101
    REPLY = 0x67446698
    REQUEST = struct.Struct(">IHHQQI")
    READ = 0
    WRITE = 1
    EIO = 5

    def __init__(self, connection: socket.socket) -> None:
        self.connection = connection
        greeting = struct.pack(">8sQQI124x", b"NBDMAGIC", self.OLD_STYLE, DISK_BYTES, self.OFFERS_FLUSH)
        connection.sendall(greeting)

    def serve_one(self, disk: Disk, accepts: Callable[[Request], bool]) -> None:
        """Answers one request. A write or flush that is not accepted fails with EIO, and changes nothing."""
        _, _, kind, handle, offset, length = self.REQUEST.unpack(self._receive(self.REQUEST.size))
        error = 0
        data = b""
        if kind == self.READ:
            data = disk.read(offset, length)
        else:
            request = Write(offset, self._receive(length)) if kind == self.WRITE else Flush()
            if not accepts(request):
                error = self.EIO
            elif isinstance(request, Write):
                disk.write(request)
        self.connection.sendall(struct.pack(">IIQ", self.REPLY, error, handle) + data)

    def _receive(self, count: int) -> bytes:
        data = self.connection.recv(count, socket.MSG_WAITALL)
        if len(data) < count:
            raise EOFError("the emulator has ended")
        return data
