"""The recorder for dynamic consistency boundaries."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import Any

from eventsourcing.dcb import api as dcb
from eventsourcing.persistence import ProgrammingError

from .._native import check_size, event_size, pack, unpack
from .._store import SEQ, Item, Row, Scope
from ._recorder import Feed, Recorder, clamped, translated


class DCBRecorder(Recorder, dcb.DCBRecorder):
    """Stores events with tags. Queries and conditions are those of the journal."""

    @translated
    def read(
        self, query: dcb.DCBQuery | None = None, *, after: int | None = None, limit: int | None = None
    ) -> dcb.DCBReadResponse:
        rows, head = self._select(_items(query), after, limit)
        if limit is None:
            return _Response(rows, head or None)
        loaded = list(rows)
        last = loaded[-1][SEQ] if loaded else None
        return _Response(iter(loaded), last)

    @translated
    def append(self, events: Sequence[dcb.DCBEvent], condition: dcb.DCBAppendCondition | None = None) -> int:
        if not events:
            raise ProgrammingError("events is empty; append at least one event")
        scope = Scope(_items(condition.fail_if_events_match), clamped(condition.after)) if condition else None
        check_size("events", sum(event_size(event.type, "/", event.data, event.tags) for event in events))
        drafts = [(event.type, "/", pack(event.data), event.tags, 1) for event in events]
        numbers = self._append(drafts, scope)
        return numbers[-1]

    @translated
    def subscribe(self, query: dcb.DCBQuery | None = None, *, after: int | None = None) -> dcb.DCBSubscription[Any]:
        return _Subscription(self, query, after)


class _Response(dcb.DCBReadResponse):
    def __init__(self, rows: Iterator[Row], head: int | None) -> None:
        self._rows = rows
        self._head = head

    @property
    def head(self) -> int | None:
        return self._head

    @translated
    def __next__(self) -> dcb.DCBSequencedEvent:
        return _sequenced(next(self._rows))


class _Subscription(dcb.DCBSubscription[DCBRecorder]):
    def __init__(self, recorder: DCBRecorder, query: dcb.DCBQuery | None, after: int | None) -> None:
        super().__init__(recorder, query, after)
        self._feed = Feed(recorder._store, _items(query), after)

    @translated
    def __next__(self) -> dcb.DCBSequencedEvent:
        return _sequenced(self._feed.next(lambda: self._has_been_stopped))


def _items(query: dcb.DCBQuery | None) -> list[Item]:
    return [((), item.types, item.tags, None) for item in query.items] if query else []


def _sequenced(row: Row) -> dcb.DCBSequencedEvent:
    seq, type, _, payload, tags, _, _ = row
    data, _, _, _, _ = unpack(seq, payload)
    return dcb.DCBSequencedEvent(dcb.DCBEvent(type, data, list(tags)), seq)
