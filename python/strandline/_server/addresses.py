"""Prepares the requests for the addresses that the core has parsed."""

from __future__ import annotations

import base64
import os
import re
import socket
from typing import NamedTuple

from .._errors import Broken
from .._native import USER_AGENT, parse_addresses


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
    # The absolute path of the authorities to trust, or `None` for those of the system.
    ca_file: str | None = None

    def __repr__(self) -> str:
        return self.name


def parse(addresses: str, token: str | None, ca_file: str | None = None) -> tuple[Address, ...]:
    if token is not None and re.search("[\0-\x1f\x7f]", token):
        raise ValueError("token has a control character, such as the line feed at the end of a file; strip it")
    nodes = tuple(_prepare(token, *fields) for fields in parse_addresses(addresses))
    return nodes if ca_file is None else _trusting(nodes, ca_file)


def _trusting(nodes: tuple[Address, ...], ca_file: str) -> tuple[Address, ...]:
    for node in nodes:
        # The caller expects that its token travels encrypted.
        if node.scheme != "https":
            raise ValueError(f"ca_file needs https://, but path has the address {node.name!r}; correct one of them")

    from . import tls

    # The program may change its directory later.
    ca_file = os.path.abspath(ca_file)
    try:
        tls.context_of(ca_file)
    except Broken as broken:
        raise ValueError(str(broken)) from None
    return tuple(node._replace(ca_file=ca_file) for node in nodes)


def _prepare(
    token: str | None, name: str, scheme: str, host: str, port: int, authority: str, base: str, login: bytes | None
) -> Address:
    if scheme == "unix":
        if not hasattr(socket, "AF_UNIX"):
            raise ValueError(f"path has the address {name!r}, but this system has no such sockets; use http://")
        host = os.path.abspath(host)

    headers = f"Host: {authority}\r\nUser-Agent: {USER_AGENT} (Python)\r\n"
    if token is not None:
        headers += f"Authorization: Bearer {token}\r\n"
    elif login:
        headers += f"Authorization: Basic {base64.b64encode(login).decode()}\r\n"
    head = f"POST {base}/v1/store HTTP/1.1\r\n{headers}Content-Type: application/json\r\n"
    probe = f"GET {base}/readyz HTTP/1.1\r\n{headers}\r\n"
    return Address(name, scheme, host, port, head.encode(), probe.encode())
