"""Reads the addresses of servers, in the forms that the Rust client accepts."""

from __future__ import annotations

import base64
import os
import re
import socket
from typing import NamedTuple
from urllib.parse import unquote_to_bytes, urlsplit

FORMS = "use http://HOST:PORT, https://HOST:PORT, or a single unix:PATH"


class Address(NamedTuple):
    """The way to one server."""

    # The address for messages, without credentials.
    name: str
    # `http`, `https` or `unix`.
    scheme: str
    # A host, or the path of a socket.
    host: str
    port: int
    # The start of each request, up to its length.
    head: bytes

    def __repr__(self) -> str:
        return self.name


def parse(addresses: str, token: str | None) -> tuple[Address, ...]:
    if token is not None and re.search("[\0-\x1f\x7f]", token):
        raise ValueError("token has a control character, such as the line feed at the end of a file; strip it")
    # Other commas belong to a path or a password.
    listed = re.split(r",\s*(?=https?://|unix:)", addresses)
    if len(listed) == 1 and addresses.startswith("unix:"):
        return (_socket(addresses, token),)
    return tuple(_url(address, token) for address in listed)


def _socket(address: str, token: str | None) -> Address:
    path = address.removeprefix("unix:")
    if not path or "\0" in path or not hasattr(socket, "AF_UNIX"):
        raise ValueError(f"path has the address {address!r}, which names no socket of this system; {FORMS}")
    path = os.path.abspath(path)
    head = _head(base="", authority="localhost", token=token, credentials="")
    return Address(name=address, scheme="unix", host=path, port=0, head=head)


def _url(address: str, token: str | None) -> Address:
    name = _without_credentials(address)
    invalid = ValueError(
        f"path has {name!r}, which is not the address of a server; {FORMS}, "
        "or, for a directory with this name, put `./` before it"
    )
    try:
        parts = urlsplit(address)
        port = parts.port
        # The resolver would refuse such a name with an exception of its own.
        (parts.hostname or "").encode("idna")
    except ValueError:
        raise invalid from None
    is_plain = re.fullmatch("[!-~]+", address) and not re.search("[?#]", address)
    if not is_plain or parts.scheme not in ("http", "https") or not parts.hostname or "," in parts.hostname:
        raise invalid
    if port is None:
        port = 443 if parts.scheme == "https" else 80
    # Proxies log the `Host` header, so it must not contain credentials.
    credentials, _, authority = parts.netloc.rpartition("@")
    head = _head(parts.path.rstrip("/"), authority, token, credentials)
    return Address(name, parts.scheme, parts.hostname, port, head)


def _without_credentials(address: str) -> str:
    """Also works for an invalid address, whose password can contain any character."""
    before, at, rest = address.rpartition("@")
    hidden = address
    if at:
        if re.search("[?#]", before):
            return "***"
        scheme = re.match("https?://", before)
        prefix = scheme.group() if scheme else ""
        hidden = f"{prefix}***@{rest}"
    return re.sub("([?#]).*", r"\1***", hidden, flags=re.DOTALL)


def _head(base: str, authority: str, token: str | None, credentials: str) -> bytes:
    lines = [f"POST {base}/v1/store HTTP/1.1", f"Host: {authority}", "Content-Type: application/json"]
    if token is not None:
        lines.append(f"Authorization: Bearer {token}")
    elif credentials:
        user, _, password = credentials.partition(":")
        login = unquote_to_bytes(user) + b":" + unquote_to_bytes(password)
        lines.append(f"Authorization: Basic {base64.b64encode(login).decode()}")
    lines.append("Content-Length: ")
    return "\r\n".join(lines).encode()
