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
        except ValueError as error:
            reason = str(error)
    raise ValueError(f"cannot decode event {event.seq} of type `{event.type}`: {reason}")


def is_typed(value: object) -> bool:
    """Whether this is a `TypedEvent`, or one of its classes."""
    return hasattr(value, "_event_type")


@functools.lru_cache(1024)
def _classes_by_type(classes: object) -> dict[str, type[TypedEvent]]:
    by_type: dict[str, type[TypedEvent]] = {}
    is_union = typing.get_origin(classes) in (types.UnionType, typing.Union)
    for kind in typing.get_args(classes) if is_union else [classes]:
        if not isinstance(kind, type) or not is_typed(kind):
            raise TypeError(f"{kind!r} is not such a class")
        typed = typing.cast("type[TypedEvent]", kind)
        event_type = typed._event_type()
        if by_type.setdefault(event_type, typed) is not typed:
            raise TypeError(f"two classes have the TYPE `{event_type}`")
    return by_type
