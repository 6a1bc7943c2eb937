"""Finds the early versions of a long aggregate without reading all later ones.

Each event states the highest version up to it, which never falls. The newest event also states the *disorder*: how far
any version was below the highest one when it was stored. Together, they show where a version can be.
"""

from __future__ import annotations

import bisect
import math
from itertools import islice

from .._errors import Corrupt, MissingEvents
from .._native import unpack
from .._store import PAYLOAD, SEQ, Page, Row, Scope, Store

# Only sources that have reached this version state their disorder. Fewer events are read faster than searched.
LONG = 128
# The disorder of a source whose events cannot all be read.
UNKNOWN = 2**64 - 1


def newest_page(store: Store, scope: Scope, limit: int, before: int | None = None) -> Page:
    """Returns the newest matches, the newest one first."""
    return store.page(scope, limit, before, backwards=True)


def newest_row(store: Store, scope: Scope, before: int | None = None) -> Row | None:
    rows = newest_page(store, scope, 1, before).rows
    return rows[0] if rows else None


def version_of(row: Row) -> int:
    _, version, _, _, _ = unpack(row[SEQ], row[PAYLOAD])
    return version


def disorder_of(store: Store, scope: Scope, newest: Page) -> int:
    """Reads backwards up to an event that states the disorder. The events of 0.3.0 do not."""
    disorder = 0
    try:
        for row in store.rows(scope, newest, backwards=True):
            _, version, highest, _, stated = unpack(row[SEQ], row[PAYLOAD])
            disorder = max(disorder, highest - version, stated or 0)
            if stated is not None:
                break
    except (MissingEvents, Corrupt, ValueError):
        return UNKNOWN
    return disorder


def end_of(store: Store, scope: Scope, last: int, disorder: int, floor: float, top: float, count: int | None) -> int:
    """Returns an exclusive upper limit for the numbers of the wanted events. Searches up to the number `last`.

    They have a version above `floor` and up to `top`. With a `count`, only the lowest are wanted.
    """

    def highest_at(seq: int) -> float:
        row = newest_row(store, scope, before=seq + 1)
        if not row:
            return -math.inf
        _, _, highest, _, _ = unpack(row[SEQ], row[PAYLOAD])
        return highest

    def first_above(version: float) -> int:
        return bisect.bisect_right(range(last + 1), version, key=highest_at)

    try:
        if count:
            after = 0 if floor == -math.inf else first_above(floor) - 1
            later = Scope(scope.query, after)
            page = store.page(later, count, last + 1)
            stored = map(version_of, store.rows(later, page))
            above_floor = (version for version in stored if version > floor)
            candidates = list(islice(above_floor, count))
            if len(candidates) == count:
                top = min(top, max(candidates))
        return first_above(top + disorder)
    except (MissingEvents, Corrupt, ValueError):
        # The search has met an event that the result may not need.
        return last + 1
