"""Events, queries and conditions."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass
from datetime import datetime, timedelta, timezone
from typing import NoReturn

from . import _arguments as check
from ._store import Draft, Item, Page

Texts = str | Iterable[str]


@dataclass(frozen=True, init=False)
class Event:
    """An event to append. `source` names where it has happened, and each tag something that it concerns.

    Text as `data` is stored as UTF-8.
    """

    type: str
    source: str
    data: bytes
    tags: tuple[str, ...]

    def __init__(
        self, type: str, source: str, data: bytes | bytearray | memoryview | str = b"", tags: Texts = ()
    ) -> None:
        if not isinstance(data, (bytes, bytearray, memoryview, str)):
            raise check.wrong("data", "bytes or str, such as the result of json.dumps", data)
        fields = self.__dict__
        fields["type"], fields["source"] = check.text("type", type), check.text("source", source)
        fields["data"] = check.text("data", data).encode() if isinstance(data, str) else bytes(data)
        fields["tags"] = check.texts("tags", tags)


@dataclass(frozen=True, init=False)
class StoredEvent(Event):
    """An event of a journal. To continue after it, save its `position`, because a restore reuses the number `seq`."""

    seq: int
    position: str

    @property
    def time(self) -> datetime:
        """The time of the event, in UTC."""
        return datetime(1970, 1, 1, tzinfo=timezone.utc) + timedelta(milliseconds=self.__dict__["_time"])

    @property
    def continues_batch(self) -> bool:
        """Whether a later event of the same atomic batch also matches the query. If not, a read model can commit."""
        return bool(self.__dict__.get("_continues"))


def stored_events(page: Page, is_linked: bool = True) -> list[StoredEvent]:
    events, history, linked = [], page.position.partition("@")[2], set(page.linked or ())
    if is_linked and page.linked is None:
        # An owner of 0.3.0 does not state batches. But the end of the journal is never inside one.
        linked = {row[0] for row in (page.rows if page.has_more else page.rows[:-1])}
    for seq, type, source, data, tags, time in page.rows:
        events.append(event := object.__new__(StoredEvent))
        event.__dict__.update(
            type=type,
            source=source,
            data=data,
            tags=tuple(tags),
            seq=seq,
            position=f"{seq}@{history}",
            _time=time,
            _continues=seq in linked,
        )
    return events


class NotStored(BaseException):
    """A fold needs the number or the time of an event that has none yet. It will get the stored event later."""


class _Unstored(StoredEvent):
    def _refuse(self, *_: object) -> NoReturn:
        raise NotStored

    seq = position = time = property(_refuse)
    __eq__ = __hash__ = __reduce_ex__ = _refuse


def unstored(event: Event) -> StoredEvent:
    new = object.__new__(_Unstored)
    # A stored event has plain text in place of a subclass, such as an enum.
    fields, plain = new.__dict__, str.__str__
    fields["type"], fields["source"] = plain(event.type), plain(event.source)
    fields["data"], fields["tags"] = event.data, (*map(plain, event.tags),)
    return new


def listed(name: str, events: object) -> list[Event]:
    if isinstance(events, Event):
        return [events]
    if not isinstance(events, (list, Iterable)):
        raise check.wrong(name, "an Event or a list of them", events)
    found = list(events)
    for index, event in enumerate(found):
        if not isinstance(event, Event):
            raise check.wrong(f"{name}[{index}]", "Event", event)
    return found


def drafts_of(events: list[Event]) -> list[Draft]:
    return [(event.type, event.source, event.data, event.tags, 1) for event in events]


class Query:
    """Matches the events that have one of the sources, one of the types, and all of the tags.

    `Query()` matches every event, and `a | b` those that match either query.
    """

    def __init__(self, *, source: Texts | None = None, type: Texts | None = None, tags: Texts = ()) -> None:
        sources, types = (
            () if source is None else _one_of("source", source),
            () if type is None else _one_of("type", type),
        )
        item = sources, types, check.texts("tags", tags), None
        self._items: tuple[Item, ...] = (item,)

    def __or__(self, other: Query) -> Query:
        if not isinstance(other, Query):
            return NotImplemented
        either = Query()
        either._items = self._items + other._items
        return either

    def __bool__(self) -> bool:
        # `a or b` would silently leave out `b`, and so weaken a condition.
        raise TypeError("a query has no truth value; combine queries with `|`, and compare with `is None`")

    def __eq__(self, other: object) -> bool:
        return isinstance(other, Query) and self._items == other._items

    def __hash__(self) -> int:
        return hash(self._items)

    def __repr__(self) -> str:
        items = (zip(("source", "type", "tags"), item) for item in self._items)
        return " | ".join(f"Query({', '.join(f'{key}={value!r}' for key, value in item if value)})" for item in items)


def _one_of(name: str, value: Texts) -> tuple[str, ...]:
    if not (choices := check.texts(name, value)):
        raise ValueError(f"{name} is an empty list; name at least one, or pass None for any")
    return choices


@dataclass(frozen=True)
class Condition:
    """Holds if no event that matches `query` came after the position or number `after`."""

    query: Query
    after: int | str = 0

    def __post_init__(self) -> None:
        check.instance("query", self.query, Query)
        check.start(self.after)
