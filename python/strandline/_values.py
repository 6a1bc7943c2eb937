"""Events, queries and conditions."""

from __future__ import annotations

import logging
from collections.abc import Callable, Iterable
from dataclasses import dataclass
from datetime import datetime, timedelta, timezone
from functools import partial
from operator import attrgetter
from types import UnionType
from typing import TYPE_CHECKING, Any, TypeVar, overload

from . import _arguments as check
from . import _decoding, _native
from ._store import Draft, Item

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
        _native.fill_event(self.__dict__, type, source, data, tags if tags.__class__ is str else check.drained(tags))


# Returns the dictionary of an event, without decoding any field.
_dictionary: Callable[[Event], dict[str, Any]] = vars(Event)["__dict__"].__get__


@dataclass(frozen=True, init=False)
class StoredEvent(Event):
    """An event of a journal. To continue after it, save its `position`, because a restore reuses the number `seq`."""

    __slots__ = ("_stored",)

    seq: int
    position: str

    if TYPE_CHECKING:
        _time: int
        _continues: bool

        @property
        def content(self) -> bytes:
            """The data of the event, whether it was appended or published over HTTP. A fold should read this."""

    else:
        # `src/stored.rs` decodes each of these on its first use.
        type = _native.Field("type")
        source = _native.Field("source")
        data = _native.Field("data")
        tags = _native.Field("tags")
        seq = _native.Field("seq")
        position = _native.Field("position")
        _time = _native.Field("_time")
        _continues = _native.Field("_continues")
        _is_erased = _native.Field("_is_erased")
        content = property(_native.content_in, doc="The data inside a CloudEvent, and otherwise `data` itself.")

        # Without this method, libraries such as msgspec would read only the dictionary, and find no fields.
        def __getattr__(self, name):
            raise AttributeError(f"'StoredEvent' object has no attribute {name!r}", name=name, obj=self)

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
        milliseconds = self._time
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
        return getattr(self, "_continues", False)

    @property
    def is_erased(self) -> bool:
        """Whether `strandline erase` has removed the data. `data` and `content` are then empty."""
        return getattr(self, "_is_erased", False)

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
        """Decodes all fields, for `vars`, a copy or a pickle."""
        fields = _dictionary(self)
        if "seq" not in fields and (stored := getattr(self, "_stored", None)):
            fields.update(stored.attributes() | fields)
        return fields

    def __getstate__(self) -> dict[str, Any]:
        return self.__dict__


_FIELD_NAMES = tuple(StoredEvent.__dataclass_fields__)
_compared: Callable[[object], object] = attrgetter(*_FIELD_NAMES, "is_erased")
# `src/stored.rs` creates events with these.
new_stored_event = partial(object.__new__, StoredEvent)
set_stored = vars(StoredEvent)["_stored"].__set__


def drafts_in(name: str, events: Any) -> list[Draft]:
    """Checks new events."""
    if isinstance(events, Event):
        events = [events]
    elif type(events) is not list:
        events = _drained(name, events)
    drafts, may_have_copies = _native.drafts_of(name, events)
    if may_have_copies:
        _renumber(events, drafts)
    return drafts


def _drained(name: str, events: object) -> list[object]:
    """Stops at the first event that the check refuses, because they may be endless."""
    if _decoding.is_typed(events):
        return [events]
    if not isinstance(events, Iterable):
        raise check.wrong(name, "an Event or a list of them", events)
    found = []
    size = 0
    for event in events:
        found.append(event)
        if not isinstance(event, Event):
            break
        size += _native.event_size(event.type, event.source, event.data, event.tags)
        if size > _native.BYTES_MAX:
            break
    return found


def _renumber(events: list[Event], drafts: list[Draft]) -> None:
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
            drafts[index] = event.type, event.source, changed.encode(), event.tags, 1
    for warning in copies.take_warnings():
        logging.getLogger("strandline").warning("%s", warning)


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
