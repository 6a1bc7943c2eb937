"""A proxy on loopback that counts requests, and can lose, hold or replace answers."""

import contextlib
import http.client
import json
import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

IDENTITY = "Strandline-Store"


class Proxy(ThreadingHTTPServer):
    request_queue_size = 128

    def __init__(self, target, tls=None):
        super().__init__(("127.0.0.1", 0), Handler)
        if tls:
            self.socket = tls.wrap_socket(self.socket, server_side=True)
        self.target = target.removeprefix("http://")
        self.address = f"{'https' if tls else 'http'}://127.0.0.1:{self.server_port}"
        self.requests = []
        self.heads = []
        self.connections = 0
        self.passes_identity = True
        # Gets each request before the server does.
        self.hold = lambda request: None
        # Gets each request and the bytes of its response, and returns the bytes to send. Other bytes end the connection.
        self.change = lambda request, response: response

    def __enter__(self):
        threading.Thread(target=self.serve_forever, args=[0.01], daemon=True).start()
        return self

    def __exit__(self, *_):
        self.shutdown()
        self.server_close()

    def handle_error(self, *_):
        """Clients and servers of the tests end at any time."""


class Handler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"

    def setup(self):
        super().setup()
        self.server.connections += 1

    def do_POST(self):
        body = self.rfile.read(int(self.headers["Content-Length"]))
        request = json.loads(body)
        self.server.requests.append(request)
        self.server.heads.append((self.path, self.headers["Host"], self.headers["Authorization"]))
        self.server.hold(request)
        with contextlib.closing(http.client.HTTPConnection(self.server.target)) as target:
            target.request(
                "POST", "/v1/store", body, {"Content-Type": "application/json", **self._passed(self.headers)}
            )
            answer = target.getresponse()
            original = response(answer.status, answer.read(), self._passed(answer.headers))
        changed = self.server.change(request, original)
        self.close_connection = changed is not original
        self.wfile.write(changed)

    def _passed(self, headers):
        return {IDENTITY: headers[IDENTITY]} if self.server.passes_identity and IDENTITY in headers else {}


def response(status, body, headers=None):
    lines = "".join(f"{name}: {value}\r\n" for name, value in (headers or {}).items()).encode()
    return b"HTTP/1.1 %d X\r\n%sContent-Length: %d\r\n\r\n%s" % (status, lines, len(body), body)
