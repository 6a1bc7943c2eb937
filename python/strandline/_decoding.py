"""Converts a stored event to a typed one. This module does not import pydantic, which is optional."""

from __future__ import annotations

import functools
import types
import typing
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from ._values import StoredEvent
    from .typed import TypedEvent

_MISTAKE = "If that erasure was a mistake, do not update your backups; see docs/erasure.md"


class DecodeError(ValueError):
    """A stored event has an unknown type, does not fit its class, or is erased. The error has no part of the payload.

    `seq` is the number of the event, and `is_unknown_type` is true if none of the classes has its type.
    """

    __module__ = "strandline.typed"

    seq: int
    is_unknown_type: bool


class Unfit(Exception):
    """A payload does not fit its class. The message has no part of the payload. No user sees this."""


def decode(event: StoredEvent, classes: object) -> TypedEvent | None:
    """Reads the number of the event only for an error, so that decisions still share a sync."""
    try:
        by_type = _classes_by_type(classes)
    except TypeError as error:
        raise TypeError(f"decode needs a class of TypedEvent, or a union such as `Sold | Refunded`: {error}") from None

    kind = by_type.get(event.type)
    if kind is None:
        known = ", ".join(f"`{name}`" for name in by_type)
        reason = f"the type is unknown, expected one of {known}; pass its class to decode too"
    elif event.is_erased:
        if kind.ERASABLE:
            return None
        reason = f"it is erased; set ERASABLE = True in {kind.__name__} to get None. {_MISTAKE}"
    else:
        try:
            return kind._parse(event.content)
        except Unfit as unfit:
            reason = str(unfit)
    # Outside of the handler, this error does not keep the one of pydantic, which has the payload.
    failure = DecodeError(f"cannot decode event {event.seq} of type `{event.type}`: {reason}")
    failure.seq = event.seq
    failure.is_unknown_type = kind is None
    raise failure


def is_typed(value: object) -> bool:
    """Whether this is a `TypedEvent`, or one of its classes."""
    return hasattr(value, "_event_type")


@functools.lru_cache(1024)
def _classes_by_type(classes: object) -> dict[str, type[TypedEvent]]:
    by_type: dict[str, type[TypedEvent]] = {}
    for kind in _members(classes):
        if not isinstance(kind, type) or not is_typed(kind):
            raise TypeError(f"{kind!r} is not such a class")
        typed = typing.cast("type[TypedEvent]", kind)
        event_type = typed._event_type()
        if by_type.setdefault(event_type, typed) is not typed:
            raise TypeError(f"two classes have the TYPE `{event_type}`")
    return by_type


def _members(classes: object) -> list[object]:
    """Returns the members of a union. Each part of it may have a name from `type`, or be `Annotated`."""
    origin = typing.get_origin(classes)
    if origin in (types.UnionType, typing.Union):
        return [member for part in typing.get_args(classes) for member in _members(part)]
    if origin is typing.Annotated:
        return _members(typing.get_args(classes)[0])
    if hasattr(classes, "__value__"):
        return _members(classes.__value__)
    return [classes]
