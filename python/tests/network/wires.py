"""The faults of TCP connections, on loopback."""

import asyncio
import contextlib
import ctypes
import itertools
import socket
import struct
import time

# Linux has these options, but Python does not name them.
SO_ATTACH_FILTER = 26
SO_DETACH_FILTER = 27
# A packet filter with the single instruction `return 0`.
DROP_ALL = ctypes.create_string_buffer(struct.pack("HBBI", 6, 0, 0, 0))
PIECE_BYTES = 65_536


@contextlib.asynccontextmanager
async def connect(address):
    host, port = address.removeprefix("http://").split(":")
    reader, writer = await asyncio.open_connection(host, port)
    with contextlib.closing(writer):
        yield reader, writer


def reset(writer):
    with contextlib.suppress(OSError):
        writer.get_extra_info("socket").setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
    writer.transport.abort()


class Listener:
    """Runs the method `serve` of a subclass for each connection to a reserved port."""

    def __init__(self, address):
        self.address = address
        self.connections = set()
        # The connections that carry nothing any more, not even their end.
        self.forgotten = set()
        self._tasks = set()

    async def __aenter__(self):
        await self.start()
        return self

    async def __aexit__(self, *_):
        self.stop()
        for task in self._tasks:
            task.cancel()
        await asyncio.gather(*self._tasks, return_exceptions=True)

    async def start(self):
        host, port = self.address.split(":")
        self._socket = socket.create_server((host, int(port)))
        # With the sizes of loopback, the kernel would buffer much more of an upload than on a real network.
        self._socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_MAXSEG, 1400)
        self._socket.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, PIECE_BYTES)
        self._socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self._server = await asyncio.start_server(self._accept, sock=self._socket, limit=PIECE_BYTES)

    def stop(self):
        """Resets all connections, and refuses new ones."""
        self._server.close()
        self.reset()

    def reset(self):
        for writer in self.connections | self.forgotten:
            reset(writer)

    def forget(self):
        """Silences the open connections, as a firewall does. New ones work."""
        self.forgotten |= self.connections

    @contextlib.contextmanager
    def unreachable(self):
        """Silences the open connections, and drops the packets that would open new ones."""
        program = struct.pack("HP", 1, ctypes.addressof(DROP_ALL))
        self._socket.setsockopt(socket.SOL_SOCKET, SO_ATTACH_FILTER, program)
        self.forget()
        yield
        self._socket.setsockopt(socket.SOL_SOCKET, SO_DETACH_FILTER, 0)
        self.reset()

    def _accept(self, reader, writer):
        self.connections.add(writer)
        self._tasks.add(asyncio.create_task(self._run(reader, writer)))

    async def _run(self, reader, writer):
        end = asyncio.StreamWriter.close
        try:
            await self.serve(reader, writer)
        except (OSError, EOFError):
            end = reset
        finally:
            self.connections.remove(writer)
            if writer not in self.forgotten:
                end(writer)


class Wire(Listener):
    """Passes bytes on. With several targets, it gives each new connection to the next one."""

    def __init__(self, address, targets):
        super().__init__(address)
        self._targets = itertools.cycle(targets)
        self.upload_bytes_per_second = None
        self.uploaded_bytes = 0
        # The forgotten connections on which the client has sent something.
        self.tried = set()

    async def serve(self, reader, writer):
        async with connect(next(self._targets)) as (from_target, to_target):
            upload = asyncio.create_task(self._upload(reader, writer, to_target))
            try:
                while piece := await from_target.read(PIECE_BYTES):
                    if writer not in self.forgotten:
                        writer.write(piece)
                        await writer.drain()
            finally:
                upload.cancel()

    async def _upload(self, reader, writer, to_target):
        due = None
        with contextlib.suppress(OSError):
            while piece := await reader.read(PIECE_BYTES):
                if writer in self.forgotten:
                    self.tried.add(writer)
                    continue
                self.uploaded_bytes += len(piece)
                to_target.write(piece)
                if self.upload_bytes_per_second:
                    # Delays of this process must not add up to a lower rate.
                    due = (due or time.monotonic()) + len(piece) / self.upload_bytes_per_second
                    await asyncio.sleep(due - time.monotonic())
        if writer not in self.forgotten:
            to_target.close()
