"""The recorders of aggregates, applications and tracking.

Versions can arrive in any order, as those of snapshots do. Each event therefore states the highest version that its
source had by then. So a search from the newest event knows when no older one can matter.
"""

from __future__ import annotations

import heapq
import math
from collections.abc import Sequence
from typing import Any, NamedTuple
from uuid import UUID

from eventsourcing import persistence as es

from .. import _arguments as check
from .._errors import Conflict, StalePosition
from .._journal import Journal
from .._native import check_size, event_size, pack, unpack
from .._store import PAGE, PAYLOAD, SEQ, TYPE, Draft, Item, Page, Row, Scope, position_of
from ._recorder import Feed, Recorder, clamped, translated
from ._versions import LONG, disorder_of, end_of, newest_page, newest_row, version_of

# The domains. They keep tracking records out of notifications, and apart from any aggregate of the same name.
EVENTS = 1
TRACKING = 2

# A source and a domain.
Key = tuple[str, int]
# The highest version of a source, and its disorder if that is known.
Versions = tuple[int, int | None]
# A new event or tracking record, and its source.
Record = tuple[Key, es.StoredEvent]

REMEMBERED_MAX = 1000
# The first page of a search that will probably end soon.
SHORT_PAGE = 16


class Known(NamedTuple):
    """The versions of some sources, and the number and the position up to which they hold."""

    # A source without events has no entry.
    highest: dict[Key, Versions]
    end: int
    position: str | None


def _item(key: Key) -> Item:
    source, domain = key
    return (source,), (), (), domain


def _records_of(events: Sequence[es.StoredEvent], tracking: es.Tracking | None) -> list[Record]:
    records = [((str(event.originator_id), EVENTS), event) for event in events]
    if tracking is not None:
        name = tracking.application_name
        key = name, TRACKING
        event = es.StoredEvent(name, tracking.notification_id, "tracking", b"null")
        records.append((key, event))
    return records


def _new_versions(records: list[Record]) -> dict[Key, set[int]]:
    versions: dict[Key, set[int]] = {}
    for key, event in records:
        of_source = versions.setdefault(key, set())
        if event.originator_version in of_source:
            source, _ = key
            raise es.IntegrityError(f"version {event.originator_version} of {source} is given twice")
        of_source.add(event.originator_version)
    return versions


def _pack_records(records: list[Record], highest: dict[Key, Versions]) -> list[Draft]:
    """Returns the drafts of the records, and updates `highest` with their versions."""
    drafts: list[Draft] = []
    for key, event in records:
        source, domain = key
        version = event.originator_version
        top, disorder = highest.get(key, (version, 0))
        if disorder is not None:
            disorder = max(disorder, top - version)
        top = max(top, version)
        highest[key] = top, disorder

        stated_disorder = disorder if top >= LONG and domain == EVENTS else None
        is_uuid = isinstance(event.originator_id, UUID)
        payload = pack(event.state, version, top, is_uuid, stated_disorder)
        drafts.append((event.topic, source, payload, (), domain))
    return drafts


class _Versioned(Recorder):
    def __init__(self, journal: Journal) -> None:
        super().__init__(journal)
        self._remembered: dict[Key, Known] = {}

    def _remember(self, key: Key, versions: Versions, end: int, position: str) -> None:
        if len(self._remembered) >= REMEMBERED_MAX:
            self._remembered.clear()
        self._remembered[key] = Known({key: versions}, end, position)

    def _guess(self, versions: dict[Key, set[int]]) -> Known | None:
        """Saves a read for new aggregates, and for one that was just used. The append's condition checks the guess."""
        if len(versions) == 1:
            (key,) = versions
            known = self._remembered.pop(key, None)
            if known:
                top, _ = known.highest[key]
                return known if top < min(versions[key]) else None

        first_versions = map(min, versions.values())
        are_all_new = max(first_versions) <= 1
        return Known({}, end=0, position=None) if are_all_new else None

    def _read(self, versions: dict[Key, set[int]]) -> Known:
        highest: dict[Key, Versions] = {}
        ends = [self._check(key, new, highest) for key, new in versions.items()]
        # The result holds only up to the end of the earliest read.
        end, position = min(ends)
        return Known(highest, end, position)

    def _read_disorders(self, versions: dict[Key, set[int]], highest: dict[Key, Versions]) -> None:
        """Adds to `highest` each unknown disorder that a new event must state."""
        for key, (top, disorder) in highest.items():
            _, domain = key
            if disorder is None and domain == EVENTS and max(top, *versions[key]) >= LONG:
                scope = Scope([_item(key)])
                newest = newest_page(self._store, scope, SHORT_PAGE)
                highest[key] = top, disorder_of(self._store, scope, newest)

    def _insert(self, events: Sequence[es.StoredEvent], tracking: es.Tracking | None) -> range:
        records = _records_of(events, tracking)
        if not records:
            return range(0)
        check_size("events", sum(event_size(event.topic, source, event.state, ()) for (source, _), event in records))

        versions = _new_versions(records)
        query = [_item(key) for key in versions]
        guess = self._guess(versions)
        while True:
            highest, end, position = guess or self._read(versions)
            self._read_disorders(versions, highest)
            drafts = _pack_records(records, highest)
            try:
                numbers = self._append(drafts, Scope(query, end, position))
            except (Conflict, StalePosition):
                guess = None
                continue
            if position:
                last_key, _ = records[-1]
                self._remember(last_key, highest[last_key], numbers[-1], position_of(numbers[-1], position))
            return numbers

    def _check(self, key: Key, new: set[int], highest: dict[Key, Versions]) -> tuple[int, str]:
        """Refuses versions that are taken, and notes the highest one. Returns up to where that holds."""
        source, domain = key
        scope = Scope([_item(key)])
        first = newest_page(self._store, scope, limit=1)
        lowest = min(new)
        for row in self._store.rows(scope, first, backwards=True):
            _, version, ceiling, _, disorder = unpack(row[SEQ], row[PAYLOAD])
            highest.setdefault(key, (ceiling, disorder))
            if ceiling < lowest:
                break
            if domain == TRACKING:
                raise es.IntegrityError(f"{source} is already processed up to notification {version}")
            if version in new:
                raise es.IntegrityError(f"version {version} of {source} exists; load the aggregate again")
        return first.end, first.position

    def _newest(self, item: Item) -> Row | None:
        return newest_row(self._store, Scope([item]))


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
        # The limit keeps either the highest or the lowest versions.
        highest_count = limit if desc else None
        lowest_count = None if desc else limit
        # The wanted versions are above `floor`, and at most `top`.
        floor = -math.inf if gt is None else gt
        top = math.inf if lte is None else lte

        wants_early_versions = lowest_count is not None or lte is not None
        if highest_count:
            page_size = highest_count
        elif gt is None and not wants_early_versions:
            page_size = PAGE
        else:
            page_size = SHORT_PAGE
        first = newest_page(self._store, scope, page_size)
        start = first
        if wants_early_versions and first.has_more:
            before = self._end(key, first, floor, top, lowest_count)
            if before:
                start = newest_page(self._store, scope, limit or SHORT_PAGE, before)

        # A heap of versions with their topics and states. Once it is full, only a higher version can enter it.
        found: list[tuple[int, str, bytes]] = []
        newest = first.rows.seq(0) if first.rows else None
        for row in self._store.rows(scope, start, backwards=True):
            state, version, ceiling, _, disorder = unpack(row[SEQ], row[PAYLOAD])
            if row[SEQ] == newest:
                self._remember(key, (ceiling, disorder), first.end, first.position)
            if floor < version <= top:
                event = version, row[TYPE], state
                if len(found) == highest_count:
                    heapq.heapreplace(found, event)
                else:
                    heapq.heappush(found, event)
                if len(found) == highest_count:
                    floor, _, _ = found[0]
            if ceiling <= floor:
                break

        found.sort(reverse=desc)
        return [es.StoredEvent(originator_id, version, topic, state) for version, topic, state in found[:limit]]

    def _end(self, key: Key, newest: Page, floor: float, top: float, count: int | None) -> int | None:
        """Returns where to start reading backwards, unless the wanted versions are near the newest event."""
        scope = Scope([_item(key)])
        seq, _, _, payload, _, _, _ = newest.rows[0]
        _, _, highest, _, disorder = unpack(seq, payload)
        last_by_count = max(floor, 0) + (count or math.inf)
        last_wanted = min(top, last_by_count)
        if highest - last_wanted < LONG:
            return None

        if disorder is None:
            known = self._remembered.get(key)
            # It must cover the newest event, and be from the same history.
            history = position_of(0, newest.position)
            if known and known.end >= seq and known.position and position_of(0, known.position) == history:
                _, disorder = known.highest[key]
        if disorder is None:
            disorder = disorder_of(self._store, scope, newest)
            self._remember(key, (highest, disorder), newest.end, newest.position)
        return end_of(self._store, scope, seq, disorder, floor, top, count)


class ApplicationRecorder(AggregateRecorder, es.ApplicationRecorder):
    """Also returns the events of all aggregates in order. The id of a notification is the number of its event."""

    @translated
    def insert_events(self, stored_events: Sequence[es.StoredEvent], **kwargs: Any) -> Sequence[int] | None:
        numbers = self._insert(stored_events, kwargs.get("tracking"))
        return list(numbers[: len(stored_events)])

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
        query = [_of_topics(topics)]
        after = (start or 0) - inclusive_of_start
        # The library's sections name numbers that need not exist yet. Only a saved position is exclusive.
        if inclusive_of_start and after > self._store.last():
            return []
        rows, _ = self._select(query, after, limit, before)
        return list(map(_notification, rows))

    @translated
    def max_notification_id(self) -> int | None:
        row = self._newest(_of_topics(()))
        return row[SEQ] if row else None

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
        return version_of(row) if row else None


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
    seq, topic, source, payload, _, _, _ = row
    state, version, _, is_uuid, _ = unpack(seq, payload)
    return es.Notification(UUID(source) if is_uuid else source, version, topic, state, seq)
