"""Copies and compares the values of states."""

from __future__ import annotations

import copy
import io
import pickle
from datetime import date, datetime, timedelta
from decimal import Decimal
from types import FunctionType
from typing import Any
from uuid import UUID

from ._values import StoredEvent

# A bare `object()` is a sentinel. It has nothing but its identity, which a copy would lose.
_IMMUTABLE = frozenset(
    {type(None), bool, int, float, str, bytes, object, Decimal, UUID, date, datetime, timedelta, StoredEvent}
)


def copied(value: Any) -> Any:
    """Works like `copy.deepcopy`, but keeps sentinels, and is much faster for numbers and flat collections.

    Returns the value itself if it is immutable.
    """
    kind = type(value)
    if kind in _IMMUTABLE:
        return value
    if kind in (set, frozenset, list, tuple, dict) and _is_flat(value):
        return kind(value)
    memo: dict[int, Any] = {}
    result = copy.deepcopy(value, memo)
    # `deepcopy` lists all originals under this key.
    originals = memo.get(id(memo), ())
    sentinels = {id(original): original for original in originals if type(original) is object}
    return copy.deepcopy(value, sentinels) if sentinels else result


def _is_flat(collection: Any) -> bool:
    if type(collection) is dict and not _IMMUTABLE.issuperset(map(type, collection.values())):
        return False
    return _IMMUTABLE.issuperset(map(type, collection))


def are_equal(one: object, other: object) -> bool:
    """Compares with `==`, and by their contents if that fails, as it does for a class without `__eq__`."""
    if type(one) is not type(other):
        return False
    try:
        if one == other:
            return True
    except (TypeError, ValueError):
        # Arrays have no truth value.
        pass
    try:
        return _contents(one) == _contents(other)
    except (pickle.PickleError, TypeError):
        return False


def _contents(value: object) -> bytes:
    contents = io.BytesIO()
    _Describer(contents).dump(value)
    return contents.getvalue()


class _Describer(pickle.Pickler):
    """Describes by their identity the objects that a copy shares with its original, such as a local class."""

    def reducer_override(self, value: object) -> Any:
        if value is not slice and (isinstance(value, (type, FunctionType)) or type(value) is object):
            return slice, (id(value),)
        return NotImplemented
