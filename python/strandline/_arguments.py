"""Checks arguments. Each error begins with the name of its argument."""

from __future__ import annotations

import os
import re
from collections.abc import Iterable
from typing import TypeVar

from . import _native
from ._native import BYTES_MAX
from ._native import text as text  # noqa: PLC0414

T = TypeVar("T")

NUMBER_MAX = 2**63 - 1
# More than thirty years, and still a valid timeout of a socket.
SECONDS_MAX = 1e9


def wrong(name: str, expected: str, value: object) -> TypeError:
    return TypeError(f"{name} must be {expected}, not {type(value).__name__}")


def instance(name: str, value: object, kind: type[T]) -> T:
    if not isinstance(value, kind):
        raise wrong(name, kind.__name__, value)
    return value


def function(name: str, value: object) -> None:
    if not callable(value):
        raise wrong(name, "a function", value)


def texts(name: str, value: object) -> tuple[str, ...]:
    """A single text counts as one, and not as its characters."""
    return _native.texts(name, value if type(value) is str else drained(value))


def drained(value: object) -> object:
    """Turns an iterable of texts into a list. Stops at the first item that the check refuses, because it may be endless."""
    if type(value) in (tuple, list) or isinstance(value, (str, bytes, dict)) or not isinstance(value, Iterable):
        return value
    found = []
    size = 0
    for item in value:
        found.append(item)
        size += len(item) + 1 if isinstance(item, str) else BYTES_MAX + 1
        if size > BYTES_MAX:
            break
    return found


def is_address(path: str) -> bool:
    if _native.address_in(path):
        return True
    # `address_in` has found no address. With one of these prefixes, that means that the path exists.
    if path.lower().startswith(("http://", "https://", "unix:")):
        raise ValueError(
            "path is the address of a server, but also names a local directory, which may contain events; "
            "to connect to the server, move that directory away; to open the directory, put ./ before the path"
        )
    return False


def directory(path: str, way_to_server: str) -> str:
    if address := _native.address_in(path):
        raise ValueError(
            f"path must name a directory, but {address} is an address; {way_to_server}; "
            "for a directory with this name, pass an absolute path"
        )
    if not path or "\0" in path:
        raise ValueError(f"path must name a directory, not {path!r}")
    return path


def file(name: str, value: object) -> str:
    if not isinstance(value, (str, os.PathLike)):
        raise wrong(name, "a Path or a str", value)
    return os.fsdecode(value)


def refuse_host(path: str) -> None:
    """For a path that comes with a setting of a server. A name such as `events` can be a host or a directory."""
    if os.path.isabs(path) or path.startswith(".") or os.path.lexists(path):
        return
    # The message leaves out the path, which may contain a password.
    raise ValueError(
        f"path names a new directory in {os.getcwd()}, but token and ca_file are for a server; to connect to one, "
        "begin path with http:// or https://; for a directory, put ./ before it"
    )


def number(name: str, value: object, least: int = 0) -> int:
    if not isinstance(value, int) or isinstance(value, bool):
        raise wrong(name, "int", value)
    if not least <= value <= NUMBER_MAX:
        raise ValueError(f"{name} must be between {least} and {NUMBER_MAX}")
    return value


def verify(value: object) -> str:
    checked = text("verify", value)
    if checked not in ("all", "tail", "quick"):
        raise ValueError(f"verify must be 'all', 'tail' or 'quick', not {checked[:50]!r}")
    return checked


def seconds(name: str, value: object) -> float:
    if not isinstance(value, (int, float)):
        raise wrong(name, "a number of seconds", value)
    if not value >= 0:
        raise ValueError(f"{name} must be 0 or more seconds, not {value}")
    return min(value, SECONDS_MAX)


def start(after: object) -> tuple[int, str | None]:
    """Returns the number, and the position if `after` is one."""
    if type(after) is int and after == 0:
        return 0, None
    if not isinstance(after, str):
        return number("after", after), None
    found = re.fullmatch(r"([0-9]{1,19})@(v2\.[0-9a-fA-F]{16}\.)?[0-9a-fA-F]{16}", after)
    if not found:
        example = "42@v2.9f3b5c0d12e4a678.c0de41d7a09b33f2"
        raise ValueError(f"after must be an int, or a whole position such as {example!r}, not {after[:70]!r}")
    return number("after", int(found[1])), after
