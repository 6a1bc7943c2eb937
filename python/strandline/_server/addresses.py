"""Prepares the requests for the addresses that the core has parsed."""

from __future__ import annotations

import base64
import os
import re
import socket
from typing import NamedTuple

from .._native import USER_AGENT, parse_addresses


class _Parsed(NamedTuple):
    name: str
    scheme: str
    host: str
    port: int
    authority: str
    base: str
    login: bytes | None


class Address(NamedTuple):
    """The way to one server."""

    # The address for messages, without credentials.
    name: str
    # `http`, `https` or `unix`.
    scheme: str
    # A host, or the path of a socket.
    host: str
    port: int
    # The start of each request, up to the headers that differ.
    head: bytes
    # The whole request of a probe.
    probe: bytes

    def __repr__(self) -> str:
        return self.name


def parse(addresses: str, token: str | None) -> tuple[Address, ...]:
    if token is not None and re.search("[\0-\x1f\x7f]", token):
        raise ValueError("token has a control character, such as the line feed at the end of a file; strip it")
    return tuple(_prepare(_Parsed(*fields), token) for fields in parse_addresses(addresses))


def _prepare(parsed: _Parsed, token: str | None) -> Address:
    host = parsed.host
    if parsed.scheme == "unix":
        if not hasattr(socket, "AF_UNIX"):
            raise ValueError(f"path has the address {parsed.name!r}, but this system has no such sockets; use http://")
        host = os.path.abspath(host)

    headers = f"Host: {parsed.authority}\r\nUser-Agent: {USER_AGENT} (Python)\r\n"
    if token is not None:
        headers += f"Authorization: Bearer {token}\r\n"
    elif parsed.login:
        headers += f"Authorization: Basic {base64.b64encode(parsed.login).decode()}\r\n"
    head = f"POST {parsed.base}/v1/store HTTP/1.1\r\n{headers}Content-Type: application/json\r\n"
    probe = f"GET {parsed.base}/readyz HTTP/1.1\r\n{headers}\r\n"
    return Address(parsed.name, parsed.scheme, host, parsed.port, head.encode(), probe.encode())
