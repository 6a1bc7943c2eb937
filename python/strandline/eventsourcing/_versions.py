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
from .._store import Page, Scope, Store

# Only sources that have reached this version state their disorder. Fewer events are read faster than searched.
LONG = 128
# The disorder of a source whose events cannot all be read.
UNKNOWN = 2**64 - 1


def disorder_of(store: Store, scope: Scope, newest: Page) -> int:
    """Reads backwards up to an event that states the disorder. The events of 0.3.0 do not."""
    disorder = 0
    try:
        for row in store.rows(scope, newest, True):
            _, version, highest, _, stated = unpack(row[0], row[3])
            disorder = max(disorder, highest - version, stated or 0)
            if stated is not None:
                break
    except (MissingEvents, Corrupt, ValueError):
        return UNKNOWN
    return disorder


def end_of(
    store: Store, scope: Scope, last: int, disorder: int, versions: tuple[float, float], count: int | None
) -> int:
    """Returns a number before which are all wanted events up to the number `last`.

    They have a version above `versions[0]` and up to `versions[1]`. With a `count`, only the lowest are wanted.
    """

    def highest_at(seq: int) -> float:
        rows = store.page(scope, 1, seq + 1, True).rows
        return unpack(rows[0][0], rows[0][3])[2] if rows else -math.inf

    def first_above(version: float) -> int:
        return bisect.bisect_right(range(last + 1), version, key=highest_at)

    floor, top = versions
    try:
        if count:
            later = Scope(scope.query, 0 if floor == -math.inf else first_above(floor) - 1)
            stored = (unpack(row[0], row[3])[1] for row in store.rows(later, store.page(later, count, last + 1)))
            if len(some := list(islice((version for version in stored if version > floor), count))) == count:
                top = min(top, max(some))
        return first_above(top + disorder)
    except (MissingEvents, Corrupt, ValueError):
        # The search has met an event that the result may not need.
        return last + 1
