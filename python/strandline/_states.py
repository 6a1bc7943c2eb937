"""Folded states and their cache. No fold or rule ever gets a cached value itself, so none can change it."""

from __future__ import annotations

import contextlib
import copy
from collections import OrderedDict
from collections.abc import Callable, Iterable, Sequence
from decimal import Decimal
from typing import Any, Generic, NamedTuple, TypeVar, final

from . import _arguments as check
from ._errors import Corrupt
from ._native import Matcher
from ._store import PAGE, Moment, Scope, Store
from ._values import Event, Query, StoredEvent, stored_events, unstored

S = TypeVar("S")

_IMMUTABLE = frozenset({type(None), bool, int, float, str, bytes, frozenset, Decimal})


def copied(value: Any) -> Any:
    """Works like `copy.deepcopy`, but is much faster for numbers and flat collections."""
    if (kind := type(value)) in _IMMUTABLE:
        return value
    if kind in (set, list, tuple, dict) and _IMMUTABLE.issuperset(map(type, value.values() if kind is dict else value)):
        return kind(value)
    return copy.deepcopy(value)


@final
class States(Generic[S]):
    """One kind of state, such as the balance of an account. Create it once, and share it.

    A state starts as `initial`, and `fold(state, event)` returns it with one more event applied. The fold can run more
    than once for an event, so it must have no side effects. Up to `capacity` recently used states stay in memory.
    """

    def __init__(self, initial: S, fold: Callable[[S, StoredEvent], S], *, capacity: int = 10_000) -> None:
        check.function("fold", fold)
        self._initial, self._fold, self._capacity = copied(initial), fold, check.number("capacity", capacity)
        self._cache: OrderedDict[object, Folded] = OrderedDict()

    def of(self, query: Query) -> State[S]:
        """Names the state that results from the events that match `query`. This reads nothing yet."""
        return State(self, check.instance("query", query, Query), self._initial, 0)


@final
class State(Generic[S]):
    """The name of one state, from `States.of`."""

    def __init__(self, kind: States[S], query: Query, initial: S, after: int | str) -> None:
        self._kind, self._query, self._initial, self._after = kind, query, initial, after
        self._key = kind, query._items, after

    def start_from(self, value: S, position: int | str) -> State[S]:
        """Starts from a result of `read_state`, and folds only later events. With 0, sets the initial value."""
        if not isinstance(position, (int, str)):
            raise check.wrong("position", "a str from read_state, or 0", position)
        check.start(position)
        return State(self._kind, self._query, copied(value), position)

    def _starts_as(self, initial: object) -> bool:
        try:
            return self._initial is initial or (type(self._initial) is type(initial) and bool(self._initial == initial))
        except Exception:  # noqa: BLE001 (arrays cannot be compared like this, and then share no cached state)
            return False

    def __repr__(self) -> str:
        return f"<strandline.State of {self._query!r}>"


class Folded(NamedTuple):
    """A value with all stored events up to a moment."""

    value: Any
    initial: object
    moment: Moment


class Slot:
    """A state during one attempt to decide."""

    def __init__(self, state: State[Any], store: Store, earlier: Folded | None = None) -> None:
        self.state, self.query, self.value = state, state._query._items, state._initial
        self._key = store.key, self.query, state._after
        # Looked up before the moment of the attempt is known, so it is not newer than that.
        cached = state._kind._cache.get(self._key)
        self.folded = cached if cached and state._starts_as(cached.initial) else earlier
        self.error: Exception | None = None
        # Whether the value lacks an event that is about to be appended.
        self.is_outdated = False

    def fold(self, value: Any, events: Iterable[StoredEvent]) -> Any:
        kind = self.state._kind
        fold = kind._fold
        for event in events:
            if (value := fold(value, event)) is None and kind._initial is not None:
                raise TypeError(f"fold must return the state, but has returned None for the type {event.type!r}")
        return value

    def after(self, events: Iterable[Event]) -> Any:
        """Returns the value after events that are not stored yet, or raises `NotStored`."""
        # The second copy refuses a state that has kept such an event.
        return copied(self.fold(copied(self.value), map(unstored, events)))

    def keep(self, moment: Moment) -> None:
        """Caches the value, which must have exactly the stored events up to the moment."""
        self.folded, kind = Folded(self.value, self.state._initial, moment), self.state._kind
        if kind._capacity:
            kind._cache[self._key] = self.folded
            # Other threads change the cache too. They can only cause a miss.
            with contextlib.suppress(KeyError):
                kind._cache.move_to_end(self._key)
                while len(kind._cache) > kind._capacity:
                    kind._cache.popitem(last=False)


def load(store: Store, slots: Iterable[Slot], moment: Moment) -> None:
    """Brings each state to the moment, or gives it an error. States with the same start share their reads."""
    starts: dict[tuple[int, str | None], list[Slot]] = {}
    for slot in slots:
        # Between two openings, a command may have trimmed or replaced events.
        if (known := slot.folded) and known.moment.opening == moment.opening:
            slot.value = known.value
            if known.moment.end == moment.end:
                slot.keep(moment)
            else:
                starts.setdefault((known.moment.end, known.moment.position), []).append(slot)
        else:
            starts.setdefault(check.start(slot.state._after), []).append(slot)
    for start, together in starts.items():
        _read(store, together, start, moment)


def _read(store: Store, slots: Sequence[Slot], start: tuple[int, str | None], moment: Moment) -> None:
    scope = Scope([item for slot in slots for item in slot.query], *start)
    matcher = Matcher([slot.query for slot in slots]) if len(slots) > 1 else None
    values: dict[Slot, Any] = {}
    try:
        for page in store.pages(scope, store.page(scope, PAGE, moment.end + 1)):
            events = stored_events(page, is_linked=False)
            matches = {} if matcher or not events else {slots[0]: events}
            if matcher:
                for event in events:
                    for index in matcher.of_stored(event.type, event.source, event.tags):
                        matches.setdefault(slots[index], []).append(event)
            for slot, own in matches.items():
                try:
                    values[slot] = slot.fold(values[slot] if slot in values else copied(slot.value), own)
                except Exception as error:  # noqa: BLE001 (its callers get it)
                    slot.error = slot.error or error
    except Exception as error:  # noqa: BLE001
        for slot in slots:
            # A corrupt event must fail only the states that it matches.
            if matcher and isinstance(error, Corrupt):
                _read(store, [slot], start, moment)
            else:
                slot.error = error
        return
    for slot in slots:
        if not slot.error:
            slot.value = values.get(slot, slot.value)
            slot.keep(moment)
