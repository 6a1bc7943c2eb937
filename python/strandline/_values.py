"""Events, queries and conditions."""

from __future__ import annotations

import logging
import time
from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass
from datetime import datetime, timedelta, timezone
from operator import attrgetter
from types import UnionType
from typing import TYPE_CHECKING, Any, TypeVar, overload

from . import _arguments as check
from . import _decoding, _native
from ._store import Draft, Item, Page, position_of

if TYPE_CHECKING:
    import builtins

    from typing_extensions import TypeAliasType

    from .typed import TypedEvent

Texts = str | Iterable[str]
Typed = TypeVar("Typed", bound="TypedEvent")

NUMBERED_TYPES = frozenset(_native.Copies.TYPES)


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
        fields = self.__dict__
        fields["type"] = check.text("type", type)
        fields["source"] = check.text("source", source)
        fields["data"] = data if data.__class__ is bytes else _payload(data)
        fields["tags"] = check.texts("tags", tags)


def _payload(data: object) -> object:
    if not isinstance(data, (bytes, bytearray, memoryview, str)):
        raise check.wrong("data", "bytes or str, such as the result of json.dumps", data)
    size = data.nbytes if isinstance(data, memoryview) else len(data)
    if size > check.BYTES_MAX:
        # Each append refuses this event, so a copy would only waste memory.
        return data
    if isinstance(data, str):
        return check.text("data", data).encode()
    return bytes(data)


# Returns the attributes of an event as they are, also for a provisional one.
_fields: Callable[[Event], dict[str, Any]] = vars(Event)["__dict__"].__get__
_set_fields: Callable[[Event, dict[str, Any]], None] = vars(Event)["__dict__"].__set__


@dataclass(frozen=True, init=False)
class StoredEvent(Event):
    """An event of a journal. To continue after it, save its `position`, because a restore reuses the number `seq`."""

    seq: int
    position: str

    @property
    def content(self) -> bytes:
        """The data of the event, whether it was appended or published over HTTP. A fold should read this.

        If `data` is a CloudEvent, this is the data inside it. Otherwise, it is `data`.
        """
        return _native.content(self.data)

    @overload
    def decode(self, classes: builtins.type[Typed]) -> Typed | None: ...
    @overload
    def decode(self, classes: UnionType | TypeAliasType) -> Any: ...
    def decode(self, classes: object) -> Any:
        """Returns the value of a `strandline.typed.TypedEvent`. `classes` is one class, or a union such as `A | B`.

        Raises `strandline.typed.DecodeError`, a `ValueError`, if no class has the type of this event, or if its content
        does not fit the class. An erased event gives `None` if its class is `ERASABLE`, and raises it otherwise.
        """
        return _decoding.decode(self, classes)

    @property
    def time(self) -> datetime:
        """The time of the event, in UTC. Raises `OverflowError` if it is outside the years 1 to 9999."""
        milliseconds = self.__dict__["_time"]
        try:
            return datetime(1970, 1, 1, tzinfo=timezone.utc) + timedelta(milliseconds=milliseconds)
        except OverflowError:
            raise OverflowError(
                f"the time of event {self.seq} is {milliseconds} milliseconds since 1970, which a datetime cannot hold; "
                "check whether its publisher sends another unit, such as microseconds"
            ) from None

    @property
    def continues_batch(self) -> bool:
        """Whether a later event of the same atomic batch also matches the query. If not, a read model can commit."""
        return bool(self.__dict__.get("_continues"))

    @property
    def is_erased(self) -> bool:
        """Whether `strandline erase` has removed the data. `data` and `content` are then empty."""
        # This is not an estimate, so it does not reveal a provisional event.
        return "_is_erased" in _fields(self)

    # As a field of the dataclass, `is_erased` would change the results of `astuple` and `asdict`.
    def __eq__(self, other: object) -> bool:
        if other.__class__ is not self.__class__:
            return NotImplemented
        return _compared(self) == _compared(other)

    def __repr__(self) -> str:
        names = [*_FIELD_NAMES, "is_erased"] if self.is_erased else _FIELD_NAMES
        arguments = ", ".join(f"{name}={getattr(self, name)!r}" for name in names)
        return f"{self.__class__.__qualname__}({arguments})"

    @property
    def __dict__(self) -> dict[str, Any]:  # type: ignore[override]
        """Reveals the fields that a `provisional` event hides. Every access to them uses this property."""
        fields = _fields(self)
        if "_hidden" in fields:
            seq, position, continues = fields.pop("_hidden")
            now = time.time_ns() // 1_000_000
            fields.update(seq=seq, position=position_of(seq, position), _time=now, _continues=continues)
        return fields

    def __getstate__(self) -> dict[str, Any]:
        return self.__dict__

    if not TYPE_CHECKING:
        # Unlike a property, this also keeps libraries such as msgspec from reading the dictionary directly.
        def __getattr__(self, name):
            if name in ("seq", "position", "_time", "_continues") and name in self.__dict__:
                return self.__dict__[name]
            raise AttributeError(f"'StoredEvent' object has no attribute {name!r}", name=name, obj=self)


_FIELD_NAMES = tuple(StoredEvent.__dataclass_fields__)
_compared: Callable[[object], object] = attrgetter(*_FIELD_NAMES, "is_erased")


def provisional(new: Event, seq: int, position: str, continues: bool) -> StoredEvent:
    """Returns an ordinary `StoredEvent` with a likely number and time, on which a fold can try a new event.

    If the fold neither reads these fields nor keeps the event, it would have done the same with the stored event.
    """
    event = object.__new__(StoredEvent)
    # A stored event has plain text in place of a subclass, such as an enum.
    plain = str.__str__
    tags = (*map(plain, new.tags),)
    if tags and _native.is_call_tag(tags[-1]):
        # No reader gets this tag.
        tags = tags[:-1]
    fields = {
        "type": plain(new.type),
        "source": plain(new.source),
        "data": new.data,
        "tags": tags,
        "_hidden": (seq, position, continues),
    }
    _set_fields(event, fields)
    return event


def is_revealed(event: StoredEvent) -> bool:
    """Whether the estimated fields of a `provisional` event may have been read."""
    return "_hidden" not in _fields(event)


class _Unfrozen:
    """A `StoredEvent` while it gets its attributes. Plain assignments are faster than building its dictionary."""


def stored_events(page: Page) -> Iterator[StoredEvent]:
    """Creates each event only when it is needed. A whole page of live events would trigger the garbage collector."""
    linked = page.links()
    for (seq, type, source, data, tags, milliseconds, is_erased), position in zip(page.rows, page.positions_of_rows()):
        event: Any = _Unfrozen()
        event.type = type
        event.source = source
        event.data = data
        event.tags = tuple(tags)
        event.seq = seq
        event.position = position
        event._time = milliseconds
        event._continues = seq in linked
        if is_erased:
            event._is_erased = True
        event.__class__ = StoredEvent
        yield event


def listed(name: str, events: Any) -> list[Event]:
    """Checks new events. Stops at the first one that makes the batch too large, because they may be endless."""
    if isinstance(events, Event) or (type(events) is not list and _decoding.is_typed(events)):
        events = [events]
    elif not isinstance(events, (list, Iterable)):
        raise check.wrong(name, "an Event or a list of them", events)
    found: list[Event] = []
    size = 0
    may_have_copies = False
    for event in events:
        if event.__class__ is not Event or event.type in NUMBERED_TYPES:
            if not isinstance(event, Event):
                expected = "the Event that encode() returns" if _decoding.is_typed(event) else "Event"
                raise check.wrong(f"{name}[{len(found)}]", expected, event)
            may_have_copies = True
        size += check.event_size(event.type, event.source, event.data, event.tags)
        if size > check.BYTES_MAX:
            raise check.too_large(name)
        found.append(event)
    return _renumbered(found) if may_have_copies else found


def _renumbered(events: list[Event]) -> list[Event]:
    """Applies the core's rules for copies, and for forged events."""
    copies = _native.Copies()
    for index, event in enumerate(events):
        if isinstance(event, StoredEvent) and event.is_erased:
            raise ValueError(f"the copy of event {event.seq}: {copies.refusal_of_erased()}")
        if event.type not in NUMBERED_TYPES:
            continue
        if not isinstance(event, StoredEvent):
            _native.check_unforged(event.type, event.source, event.data)
        elif changed := copies.of_copy(event.type, event.source, event.data):
            events[index] = Event(event.type, event.source, changed, event.tags)
    for warning in copies.take_warnings():
        logging.getLogger("strandline").warning("%s", warning)
    return events


def drafts_of(events: list[Event]) -> list[Draft]:
    return [(event.type, event.source, event.data, event.tags, 1) for event in events]


class _AnyTags(tuple[str, ...]):
    """The default of `tags`. It differs from an empty list, which a program can compute by mistake."""


ANY_TAGS = _AnyTags()


class Query:
    """Matches the events that have one of the sources, one of the types, and all of the tags.

    `Query()` matches every event, and `a | b` those that match either query. An empty list raises `ValueError`, so
    that a computed list never selects all events.
    """

    def __init__(self, *, source: Texts | None = None, type: Texts | None = None, tags: Texts = ANY_TAGS) -> None:
        sources = () if source is None else _at_least_one("source", source)
        types = () if type is None else _at_least_one("type", type)
        required = () if tags is ANY_TAGS else _at_least_one("tags", tags)
        item = sources, types, required, None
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
        return " | ".join(map(_describe, self._items))


def _describe(item: Item) -> str:
    fields = zip(("source", "type", "tags"), item)
    arguments = ", ".join(f"{key}={value!r}" for key, value in fields if value)
    return f"Query({arguments})"


def _at_least_one(name: str, value: Texts) -> tuple[str, ...]:
    choices = check.texts(name, value)
    if not choices:
        raise ValueError(f"{name} is an empty list; name at least one, or leave it out to match any")
    return choices


@dataclass(frozen=True)
class Condition:
    """Holds if no event that matches `query` came after the position or number `after`."""

    query: Query
    after: int | str = 0

    def __post_init__(self) -> None:
        check.instance("query", self.query, Query)
        check.start(self.after)
