"""The names of states, and their cache."""

from __future__ import annotations

import contextlib
import itertools
import os
import threading
import weakref
from collections import OrderedDict
from collections.abc import Callable
from operator import attrgetter
from typing import Any, Generic, NamedTuple, TypeVar, final

from . import _arguments as check
from ._copies import are_equal, copied
from ._notices import SLICE
from ._store import Moment, Page, Store
from ._values import Query, StoredEvent

S = TypeVar("S")

# For each query, the cache keeps this many starts that the program has dropped. So outdated saved values do not pile up.
DROPPED_STARTS_MAX = 2
# A caller stops waiting for the load of another after this many slices without progress.
PATIENCE = 50

# Returns a number that is higher than all earlier ones.
now = itertools.count(1).__next__


@final
class States(Generic[S]):
    """One kind of state, such as the balance of an account. Create it once, and share it.

    A state starts as `initial`, and `fold(state, event)` returns it with one more event applied. The fold can run more
    than once for an event, so it must have no side effects. The states of up to `capacity` recently used queries stay
    in memory.
    """

    def __init__(self, initial: S, fold: Callable[[S, StoredEvent], S], *, capacity: int = 10_000) -> None:
        check.function("fold", fold)
        self._start = Start(initial, 0, fold)
        self._fold = fold
        self._capacity = check.number("capacity", capacity)
        self._cache: OrderedDict[object, list[Entry]] = OrderedDict()

    def of(self, query: Query) -> State[S]:
        """Names the state that results from the events that match `query`. This reads nothing yet."""
        if not isinstance(query, Query):
            raise check.wrong("query", "Query", query)
        return State(self, query, self._start.value, 0)

    def _entries(self, key: object) -> list[Entry]:
        """Returns the cached states of one query in one journal."""
        if not self._capacity:
            return []
        entries = self._cache.setdefault(key, [])
        # Other threads change the cache too. They can only cause a miss.
        try:
            self._cache.move_to_end(key)
            while len(self._cache) > self._capacity:
                self._cache.popitem(last=False)
        except KeyError:
            pass
        return entries


@final
class State(Generic[S]):
    """The name of one state, from `States.of`."""

    def __init__(self, kind: States[S], query: Query, initial: S, after: int | str) -> None:
        self._kind = kind
        self._query = query
        is_usual = initial is kind._start.value and after == 0
        self._start = kind._start if is_usual else Start(initial, after, kind._fold)

    def start_from(self, value: S, position: int | str) -> State[S]:
        """Starts from a result of `read_state`, and folds only later events. With 0, sets the initial value.

        This copies the value, so keep the result and use it for many calls.
        """
        if not isinstance(position, (int, str)):
            raise check.wrong("position", "a str from read_state, or 0", position)
        check.start(position)
        return State(self._kind, self._query, value, position)

    def _entry(self, store: Store) -> Entry:
        """Finds or creates the place of this state in the cache."""
        entries = self._kind._entries((store.key, self._query._items))
        entry = self._start.find(entries)
        if not entry:
            self._evict(entries)
            entry = Entry(self)
            entries.append(entry)
            # Another thread may have added the same state first.
            entry = self._start.find_known(entries) or entry
        entry.last_use = now()
        if self._start is not self._kind._start:
            entry.user = weakref.ref(self)
        return entry

    def _evict(self, entries: list[Entry]) -> None:
        dropped = [entry for entry in entries if entry.user and not entry.user()]
        dropped.sort(key=attrgetter("last_use"))
        for entry in dropped[:-DROPPED_STARTS_MAX]:
            # Another thread may have removed it.
            with contextlib.suppress(ValueError):
                entries.remove(entry)

    def __repr__(self) -> str:
        return f"<strandline.State of {self._query!r}>"


class Start:
    """The value from which a state starts, and the last event that it covers."""

    def __init__(self, value: object, position: int | str, fold: object) -> None:
        self.after, self.position = check.start(position)
        self.value = copied(value, fold)
        # Starts that were found equal share this object, so their values are compared only once.
        self.identity = object()

    def find(self, entries: list[Entry]) -> Entry | None:
        """Returns the entry that has an equal start."""
        if entry := self.find_known(entries):
            return entry
        for entry in entries.copy():
            other = entry.start
            if other.after == self.after and other.position == self.position and are_equal(other.value, self.value):
                self.identity = other.identity
                return entry
        return None

    def find_known(self, entries: list[Entry]) -> Entry | None:
        for entry in entries:
            if entry.start.identity is self.identity:
                return entry
        return None


class Folded(NamedTuple):
    """A value with all stored events up to a moment."""

    value: Any
    moment: Moment
    # Whether the value is known to be immutable.
    is_immutable: bool = False


class News(NamedTuple):
    """The events that a server has sent with its last answer, and that no fold has got yet."""

    # The cursor after which they begin.
    after: str
    page: Page
    moment: Moment


class Shelf:
    """Holds at most one value. The caller that takes it is its only user, and so may change it."""

    def __init__(self) -> None:
        self._contents: list[Folded] = []

    def take(self) -> Folded | None:
        try:
            return self._contents.pop()
        except IndexError:
            return None

    def put(self, folded: Folded) -> None:
        self._contents[:] = [folded]

    def peek(self) -> Folded | None:
        """Returns the value without taking it, so the caller may use only an immutable one."""
        return next(iter(self._contents), None)


class Entry:
    """The place of one state in the cache."""

    def __init__(self, state: State[Any]) -> None:
        self.start = state._start
        # The fold of the stored events. It is changed in place, and never replaced by a copy.
        self.original = Shelf()
        # The copy of a mutable value on which the last decision has tried its events.
        self.spare = Shelf()
        self.news: News | None = None
        self.last_use = now()
        # The last `State` that has used a saved value. The initial value needs none, because `States` holds it.
        self.user: weakref.ref[State[Any]] | None = None
        self.pages_read = 0
        # Whether the last page of a load had events, as is usual if other processes change the state.
        self.was_outdated = False
        self._process = os.getpid()
        self._lock = threading.RLock()

    def lock(self, check_wait: Callable[[], None]) -> None:
        """Waits for the load of another caller. That only saves work, so a load that is stuck is left behind."""
        slices_left = PATIENCE
        pages_read = self.pages_read
        while True:
            lock = self._lock
            if lock.acquire(timeout=SLICE):
                return
            check_wait()

            slices_left = slices_left - 1 if pages_read == self.pages_read else PATIENCE
            pages_read = self.pages_read

            # A forked child lacks the thread that has the lock.
            is_stuck = slices_left <= 0 or self._process != os.getpid()
            if is_stuck and lock is self._lock:
                self._lock = threading.RLock()
                self._process = os.getpid()
                self.pages_read += 1

    def unlock(self) -> None:
        """Releases the lock if this thread has it. After an interrupt, only the lock itself knows that."""
        with contextlib.suppress(RuntimeError):
            self._lock.release()
