"""The faults of HTTP requests. Several relays in front of one server stand for several nodes."""

import asyncio
import contextlib
import json
import re

from .wires import Listener, connect

# With this suffix, the identity of a single server is that of a node.
NODE = b"/node/0123456789abcdef"


class Last(bytes):
    """The last bytes of a connection."""


def response(status, body, content_type="text/html", headers=""):
    head = f"HTTP/1.1 {status} X\r\nContent-Type: {content_type}\r\nContent-Length: {len(body)}\r\n{headers}\r\n"
    return (head + body).encode()


async def read_message(reader):
    head = await reader.readuntil(b"\r\n\r\n")
    length = re.search(rb"(?im)^content-length: *(\d+)", head)
    body = await reader.readexactly(int(length[1]) if length else 0)
    return head, body


class Request:
    def __init__(self, relay, head, body):
        self._relay = relay
        self._head = head
        self._body = body
        members = json.loads(body or "{}")
        self.is_probe = head.startswith(b"GET ")
        self.append_id = members.get("append", {}).get("id")
        self.wait_ms = members.get("wait_ms", 0)
        self.is_answered = False

    async def forward(self):
        """Returns the response of the server."""
        async with connect(self._relay.target) as (reader, writer):
            writer.write(self._head.replace(NODE, b"") + self._body)
            head, body = await read_message(reader)
        if self._relay.is_node:
            head = re.sub(rb"(?im)^strandline-store: \S+", rb"\g<0>" + NODE, head)
        return head + body

    def refusal(self, status, **members):
        """Returns the refusal of a server that has the expected identity."""
        problem = json.dumps({"status": status, "detail": "this node refuses", **members})
        expected = re.search(r"(?im)^strandline-store: \S+", self._head.decode())
        headers = f"{expected[0]}\r\n" if expected else ""
        return response(status, problem, "application/problem+json", headers)


class Relay(Listener):
    def __init__(self, address, target, is_node):
        super().__init__(address)
        self.target = target
        self.is_node = is_node
        self.requests = []
        # Gets each request, and returns the bytes of its response. An `OSError` resets the connection.
        self.answer = Request.forward
        self._awake = asyncio.Event()
        self._awake.set()

    @property
    def appends(self):
        return [request.append_id for request in self.requests if request.append_id]

    @property
    def reads(self):
        return [request for request in self.requests if not (request.append_id or request.is_probe)]

    @property
    def waits(self):
        return [request for request in self.requests if request.wait_ms]

    @property
    def probes(self):
        return [request for request in self.requests if request.is_probe]

    @contextlib.contextmanager
    def answering(self, answer):
        self.answer = answer
        yield
        self.answer = Request.forward

    @contextlib.contextmanager
    def frozen(self):
        """Holds requests and responses. Afterwards, the server gets even the requests that a client has given up."""
        self._awake.clear()
        yield
        self._awake.set()

    async def serve(self, reader, writer):
        while True:
            head, body = await read_message(reader)
            if writer in self.forgotten:
                return
            request = Request(self, head, body)
            self.requests.append(request)
            try:
                await self._awake.wait()
                answer = await self.answer(request)
                await self._awake.wait()
            finally:
                request.is_answered = True
            if writer in self.forgotten:
                return
            writer.write(answer)
            if isinstance(answer, Last):
                return
