"""The recorders of aggregates, applications and tracking.

Versions can arrive in any order, as those of snapshots do. Each event therefore states the highest version that its
source had by then. So a search from the newest event knows when no older one can matter.
"""

from __future__ import annotations

import heapq
import math
from collections.abc import Sequence
from typing import Any
from uuid import UUID

from eventsourcing import persistence as es

from .. import _arguments as check
from .._errors import Conflict, StalePosition
from .._journal import Journal
from .._native import pack, unpack
from .._store import PAGE, Draft, Item, Page, Row, Scope, position_of
from ._recorder import Feed, Recorder, clamped, translated
from ._versions import LONG, disorder_of, end_of

# The domains. They keep tracking records out of notifications, and apart from any aggregate of the same name.
EVENTS, TRACKING = 1, 2

# A source and a domain.
Key = tuple[str, int]
# The highest version of a source, and its disorder if that is known.
Versions = tuple[int, int | None]
# Those of each source that has events, and the number and the position up to which they hold.
Known = tuple[dict[Key, Versions], int, str | None]

REMEMBERED_MAX = 1000


def _item(key: Key) -> Item:
    return (key[0],), (), (), key[1]


class _Versioned(Recorder):
    def __init__(self, journal: Journal) -> None:
        super().__init__(journal)
        self._remembered: dict[Key, Known] = {}

    def _remember(self, key: Key, versions: Versions, end: int, position: str) -> None:
        if len(self._remembered) >= REMEMBERED_MAX:
            self._remembered.clear()
        self._remembered[key] = {key: versions}, end, position

    def _guess(self, versions: dict[Key, set[int]]) -> Known | None:
        """Saves a read for new aggregates, and for one that was just used. The append's condition checks the guess."""
        key = next(iter(versions))
        if len(versions) == 1 and (known := self._remembered.pop(key, None)):
            return known if known[0][key][0] < min(versions[key]) else None
        return ({}, 0, None) if max(map(min, versions.values())) <= 1 else None

    def _read(self, versions: dict[Key, set[int]]) -> Known:
        highest: dict[Key, Versions] = {}
        # The first read covers the least.
        end, position = min(self._check(key, new, highest) for key, new in versions.items())
        return highest, end, position

    def _insert(self, events: Sequence[es.StoredEvent], tracking: es.Tracking | None) -> range:
        records = [((str(event.originator_id), EVENTS), event) for event in events]
        if tracking is not None:
            name = tracking.application_name
            records.append(((name, TRACKING), es.StoredEvent(name, tracking.notification_id, "tracking", b"null")))
        if not records:
            return range(0)
        if sum(check.event_size(event.topic, key[0], event.state, ()) for key, event in records) > check.BYTES_MAX:
            raise check.too_large("events")
        versions: dict[Key, set[int]] = {}
        for key, event in records:
            if event.originator_version in versions.setdefault(key, set()):
                raise es.IntegrityError(f"version {event.originator_version} of {key[0]} is given twice")
            versions[key].add(event.originator_version)
        query = [_item(key) for key in versions]
        guess = self._guess(versions)
        while True:
            highest, end, position = guess or self._read(versions)
            for key, (top, disorder) in highest.items():
                if disorder is None and key[1] == EVENTS and max(top, *versions[key]) >= LONG:
                    scope = Scope([_item(key)])
                    highest[key] = top, disorder_of(self._store, scope, self._store.page(scope, 16, None, True))
            drafts: list[Draft] = []
            for key, event in records:
                version = event.originator_version
                top, disorder = highest.get(key, (version, 0))
                highest[key] = top, disorder = (
                    max(top, version),
                    None if disorder is None else max(disorder, top - version),
                )
                stated = disorder if top >= LONG and key[1] == EVENTS else None
                payload = pack(event.state, version, top, isinstance(event.originator_id, UUID), stated)
                drafts.append((event.topic, key[0], payload, (), key[1]))
            try:
                numbers = self._store.append(drafts, Scope(query, end, position))
            except (Conflict, StalePosition):
                guess = None
                continue
            if position:
                self._remember(key, highest[key], numbers[-1], position_of(numbers[-1], position))
            return numbers

    def _check(self, key: Key, new: set[int], highest: dict[Key, Versions]) -> tuple[int, str]:
        """Refuses versions that are taken, and notes the highest one. Returns up to where that holds."""
        scope = Scope([_item(key)])
        first, lowest = self._store.page(scope, 1, None, True), min(new)
        for row in self._store.rows(scope, first, True):
            _, version, ceiling, _, disorder = unpack(row[0], row[3])
            highest.setdefault(key, (ceiling, disorder))
            if ceiling < lowest:
                break
            if key[1] == TRACKING:
                raise es.IntegrityError(f"{key[0]} is already processed up to notification {version}")
            if version in new:
                raise es.IntegrityError(f"version {version} of {key[0]} exists; load the aggregate again")
        return first.end, first.position

    def _newest(self, item: Item) -> Row | None:
        rows = self._store.page(Scope([item]), 1, None, True).rows
        return rows[0] if rows else None


class AggregateRecorder(_Versioned, es.AggregateRecorder):
    """Stores the events or the snapshots of aggregates."""

    @translated
    def insert_events(self, stored_events: Sequence[es.StoredEvent], **kwargs: Any) -> Sequence[int] | None:
        self._insert(stored_events, None)
        return None

    @translated
    def select_events(
        self,
        originator_id: UUID | str,
        *,
        gt: int | None = None,
        lte: int | None = None,
        desc: bool = False,
        limit: int | None = None,
    ) -> Sequence[es.StoredEvent]:
        if limit is not None and check.number("limit", limit) == 0:
            return []
        key = str(originator_id), EVENTS
        scope = Scope([_item(key)])
        newest, oldest = (limit, None) if desc else (None, limit)
        is_early = oldest is not None or lte is not None
        start = first = self._store.page(scope, newest or (PAGE if gt is None and not is_early else 16), None, True)
        floor, top = -math.inf if gt is None else gt, math.inf if lte is None else lte
        if is_early and first.has_more and (before := self._end(key, first, (floor, top), oldest)):
            start = self._store.page(scope, limit or 16, before, True)
        found: list[tuple[int, str, bytes]] = []
        for row in self._store.rows(scope, start, True):
            state, version, ceiling, _, disorder = unpack(row[0], row[3])
            if row is first.rows[0]:
                self._remember(key, (ceiling, disorder), first.end, first.position)
            if floor < version <= top:
                (heapq.heapreplace if len(found) == newest else heapq.heappush)(found, (version, row[1], state))
                if len(found) == newest:
                    floor = found[0][0]
            if ceiling <= floor:
                break
        found.sort(reverse=desc)
        return [es.StoredEvent(originator_id, version, topic, state) for version, topic, state in found[:limit]]

    def _end(self, key: Key, newest: Page, versions: tuple[float, float], count: int | None) -> int | None:
        """Returns where to start reading backwards, unless the wanted versions are near the newest event."""
        scope, (seq, _, _, payload, _, _) = Scope([_item(key)]), newest.rows[0]
        _, _, highest, _, disorder = unpack(seq, payload)
        if highest - min(versions[1], max(versions[0], 0) + (count or math.inf)) < LONG:
            return None
        if disorder is None and (known := self._remembered.get(key)):
            disorder = (
                known[0][key][1] if known[1] >= seq and known[2] == position_of(known[1], newest.position) else None
            )
        if disorder is None:
            disorder = disorder_of(self._store, scope, newest)
            self._remember(key, (highest, disorder), newest.end, newest.position)
        return end_of(self._store, scope, seq, disorder, versions, count)


class ApplicationRecorder(AggregateRecorder, es.ApplicationRecorder):
    """Also returns the events of all aggregates in order. The id of a notification is the number of its event."""

    @translated
    def insert_events(self, stored_events: Sequence[es.StoredEvent], **kwargs: Any) -> Sequence[int] | None:
        return list(self._insert(stored_events, kwargs.get("tracking"))[: len(stored_events)])

    @translated
    def select_notifications(
        self,
        start: int | None,
        limit: int,
        stop: int | None = None,
        topics: Sequence[str] = (),
        *,
        inclusive_of_start: bool = True,
    ) -> Sequence[es.Notification]:
        before = None if stop is None else clamped(stop + 1)
        rows, _ = self._select([_of_topics(topics)], (start or 0) - inclusive_of_start, limit, before)
        return list(map(_notification, rows))

    @translated
    def max_notification_id(self) -> int | None:
        row = self._newest(_of_topics(()))
        return row[0] if row else None

    @translated
    def subscribe(self, gt: int | None = None, topics: Sequence[str] = ()) -> es.Subscription[es.ApplicationRecorder]:
        return _Subscription(self, gt, topics)


class TrackingRecorder(_Versioned, es.TrackingRecorder):
    """Stores up to which notification each application is processed."""

    @translated
    def insert_tracking(self, tracking: es.Tracking) -> None:
        self._insert((), tracking)

    @translated
    def max_tracking_id(self, application_name: str) -> int | None:
        row = self._newest(_item((application_name, TRACKING)))
        return unpack(row[0], row[3])[1] if row else None


class ProcessRecorder(TrackingRecorder, ApplicationRecorder, es.ProcessRecorder):
    """Stores events and their tracking record as one atomic batch."""


class _Subscription(es.Subscription[ApplicationRecorder]):
    def __init__(self, recorder: ApplicationRecorder, gt: int | None, topics: Sequence[str]) -> None:
        super().__init__(recorder, gt, topics)
        self._feed = Feed(recorder._store, [_of_topics(topics)], gt)

    @translated
    def __next__(self) -> es.Notification:
        return _notification(self._feed.next(lambda: self._has_been_stopped))


def _of_topics(topics: Sequence[str]) -> Item:
    return (), check.texts("topics", topics or ()), (), EVENTS


def _notification(row: Row) -> es.Notification:
    seq, topic, source, payload, _, _ = row
    state, version, _, is_uuid, _ = unpack(seq, payload)
    return es.Notification(UUID(source) if is_uuid else source, version, topic, state, seq)
