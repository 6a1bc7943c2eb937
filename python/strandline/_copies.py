"""Copies and compares the values of states."""

from __future__ import annotations

import contextlib
import copy
import gc
import io
import pickle
import sys
from collections import deque
from collections.abc import Collection, Iterable
from datetime import date, datetime, timedelta
from decimal import Decimal
from enum import Enum
from types import FunctionType, ModuleType
from typing import Any
from uuid import UUID

from ._values import StoredEvent

_PLAIN = frozenset({type(None), bool, int, float, str, bytes, Decimal, UUID, date, datetime, timedelta, StoredEvent})
# A bare `object()` is a sentinel. It has nothing but its identity, which a copy would lose.
_IMMUTABLE = _PLAIN | {object}
# Many exceptions cannot be copied, but a fold may keep one that it has caught.
_SHARED = Enum, BaseException, type, FunctionType, ModuleType
_COLLECTIONS = list, tuple, set, frozenset, deque


def copied(value: Any, fold: object = None) -> Any:
    """Works like `copy.deepcopy`, but keeps sentinels and the constants of a fold, and is faster for flat collections.

    Returns the value itself if it is immutable.
    """
    kind = type(value)
    if kind in _IMMUTABLE:
        return value
    if kind in (list, set) and _is_flat(value):
        return value.copy()
    if kind is dict and _is_flat(value) and _is_flat(value.values()):
        return value.copy()

    survey = _Survey(value, fold)
    if survey.visit(value):
        return value
    memo = survey.results.copy()
    result = copy.deepcopy(value, memo)

    # The survey does not enter an object that copies itself. `deepcopy` lists the originals of its copies here.
    originals = memo.get(id(memo), ())
    missed = {id(original): original for original in originals if type(original) is object}
    if missed:
        return copy.deepcopy(value, survey.results | missed)
    return result


def is_immutable(value: Any) -> bool:
    """Makes a quick check, which misses nested values."""
    kind = type(value)
    return kind in _IMMUTABLE or (kind in (tuple, frozenset) and _is_flat(value))


def _is_flat(parts: Iterable[object]) -> bool:
    return _IMMUTABLE.issuperset(map(type, parts))


class _Survey:
    """Finds the parts of a value that `deepcopy` must share, or that have a faster copy."""

    def __init__(self, root: Any, fold: object) -> None:
        # The result for each of these parts, by its id.
        self.results: dict[int, Any] = {}
        self._root = root
        self._fold = fold
        self._visited: set[int] = set()
        self._constants: dict[type, set[int]] = {}

    def visit(self, value: Any) -> bool:
        """Returns whether the copy shares this part."""
        if id(value) in self._visited:
            return self.results.get(id(value)) is value
        self._visited.add(id(value))
        if type(value) is list and _PLAIN.issuperset(map(type, value)):
            self.results[id(value)] = value.copy()
            return False
        is_shared = type(value) in _IMMUTABLE or isinstance(value, _SHARED) or self._visit_parts(value)
        if is_shared:
            self.results[id(value)] = value
        return is_shared

    def _visit_parts(self, value: Any) -> bool:
        kind: Any = type(value)
        if hasattr(kind, "__deepcopy__"):
            return False
        is_table = value is self._root and kind is dict and _is_flat(value.values())
        if (is_table or kind is frozenset) and not _is_flat(value):
            self._keep_constants(value)

        if isinstance(value, dict):
            has_shared_keys = self._visit_all(value)
            has_shared_values = self._visit_all(value.values())
            has_shared_parts = has_shared_keys and has_shared_values
        elif isinstance(value, _COLLECTIONS):
            has_shared_parts = self._visit_all(value)
        else:
            if kind.__reduce__ is object.__reduce__:
                self._visit_all(gc.get_referents(value))
            return False

        if has_shared_parts and kind in (list, set, dict):
            self.results[id(value)] = value.copy()
        return has_shared_parts and isinstance(value, (tuple, frozenset)) and not hasattr(value, "__dict__")

    def _visit_all(self, parts: Collection[object]) -> bool:
        if _PLAIN.issuperset(map(type, parts)):
            return True
        are_shared = True
        for part in parts:
            if type(part) not in _PLAIN:
                are_shared &= self.visit(part)
        return are_shared

    def _keep_constants(self, keys: Iterable[object]) -> None:
        """A lookup would not find the copy of a key that is compared by its identity, as in `PRO in plans`.

        Release 0.4.0 shared all such keys, even if the fold changed them. Constants must stay shared.
        """
        for key in keys:
            kind = type(key)
            if kind.__hash__ is not object.__hash__ or kind in _IMMUTABLE or isinstance(key, _SHARED):
                continue
            if kind not in self._constants:
                self._constants[kind] = self._find_constants(kind)
            if id(key) in self._constants[kind]:
                self._visited.add(id(key))
                self.results[id(key)] = key

    def _find_constants(self, kind: type) -> set[int]:
        """Returns the ids of the upper-case variables of a class, its module and the fold's, and of their members."""
        module = sys.modules.get(kind.__module__)
        scopes = vars(kind), getattr(module, "__dict__", {}), getattr(self._fold, "__globals__", {})
        variables = [variable for scope in scopes for name, variable in list(scope.items()) if name.isupper()]
        constants = set(map(id, variables))
        for variable in variables:
            if variable is not self._root and isinstance(variable, (dict, *_COLLECTIONS)):
                constants.update(map(id, variable))
                if isinstance(variable, dict):
                    constants.update(map(id, variable.values()))
        return constants


def are_equal(one: object, other: object) -> bool:
    """Compares with `==`, and by their contents if that fails, as it does for a class without `__eq__`."""
    if type(one) is not type(other):
        return False
    # `==` can raise, as for an array or a cycle. If both ways fail, the only cost is a separate cached state.
    with contextlib.suppress(Exception):
        if one == other:
            return True
    with contextlib.suppress(Exception):
        return _contents(one) == _contents(other)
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
