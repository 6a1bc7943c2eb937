"""Brings cached states up to date.

A cached state is what a new process would compute: its start, changed by the fold for each stored event. Rules and
callers get only copies of it, and events that are not stored yet are tried on a copy too.
"""

from __future__ import annotations

import contextlib
import copy
from collections.abc import Iterable, Sequence
from itertools import pairwise
from typing import Any

from ._copies import copied, is_immutable
from ._errors import Corrupt, MissingEvents, StalePosition
from ._native import Matcher
from ._states import Entry, Folded, Shelf, State
from ._store import PAGE, Item, Moment, Page, Scope, Store, position_of
from ._values import StoredEvent, stored_events

# The exceptions that fail only the calls that need one state. A caller that works alone catches none.
Caught = tuple[type[BaseException], ...]

# No event has an empty type.
_NOTHING: list[Item] = [((), ("",), (), None)]


class Slot:
    """A state during one read, or one attempt to decide."""

    def __init__(self, state: State[Any], entry: Entry, is_for_decision: bool) -> None:
        self.entry = entry
        self.query = state._query._items
        self.error: BaseException | None = None
        self.has_failed = False
        # The value with the new events of the attempt so far. Only a decision has one.
        self.value: Any = None
        # Whether that value is immutable, and has never been copied.
        self.is_immutable = False
        self._kind = state._kind
        self._is_for_decision = is_for_decision
        # A copy of the original, for the first rule or for the reader.
        self._unused: list[Any] = []

    def fail(self, error: BaseException) -> None:
        self.error = error
        self.has_failed = True

    def fold(self, value: Any, events: Iterable[StoredEvent], is_stored: bool = True) -> Any:
        fold = self._kind._fold
        for event in events:
            try:
                value = fold(value, event)
                if value is None and self._kind._start.value is not None:
                    raise TypeError(f"fold must return the state, but has returned None for the type {event.type!r}")
            except Exception as error:
                name = f"event {event.seq}" if is_stored else "a new event, which is not stored,"
                _add_note(error, f"the fold failed on {name} with the type {event.type!r}")
                raise
        return value

    def copy(self) -> Any:
        """Returns a value that user code may keep and change."""
        if self.is_immutable:
            return self.value
        return self._unused.pop() if self._unused else self.copied(self.value)

    def copied(self, value: Any) -> Any:
        try:
            return copied(value, self._kind._fold)
        except (TypeError, copy.Error) as error:
            _add_note(error, "the fold has returned a state that cannot be copied; let it keep only plain data")
            raise

    def advance(self, value: Any, *, is_immutable: bool) -> None:
        """Continues with a value that has further new events."""
        self.value = value
        self.is_immutable = is_immutable
        self._unused.clear()

    def keep(self, moment: Moment) -> None:
        """Caches the value of a decision, which must have exactly the stored events up to the moment."""
        shelf = self.entry.original if self.is_immutable else self.entry.spare
        shelf.put(Folded(self.value, moment))

    def _begin(self, original: _Catchup, spare: _Catchup | None) -> None:
        argument = self.copied(original.value)
        if argument is original.value:
            self.advance(argument, is_immutable=True)
            if spare:
                spare.take()
            return
        self._unused.append(argument)
        if self._is_for_decision:
            self.value = spare.take() if spare else self.copied(original.value)


def _add_note(error: Exception, note: str) -> None:
    """Works like `add_note`, which Python 3.10 lacks. A fold can raise the same object again."""
    with contextlib.suppress(AttributeError, TypeError):
        others = [other for other in getattr(error, "__notes__", ()) if not other.startswith("the fold ")]
        vars(error)["__notes__"] = [*others, note]


class _Catchup:
    """A value that one caller has taken from its shelf, to fold further events into it."""

    def __init__(self, slot: Slot, shelf: Shelf, value: Any, moment: Moment | None) -> None:
        self.slot = slot
        self.value = value
        # `None` for a start that no read has checked yet, and for a value that may be half changed.
        self.moment = moment
        self._shelf = shelf

    def start(self) -> tuple[int, str | None]:
        if self.moment:
            return self.moment.end, self.moment.position
        return self.slot.entry.start.after, self.slot.entry.start.position

    def fold(self, page: Page, moment: Moment) -> None:
        # If the fold fails or is interrupted, a mutable value is lost.
        if page.rows and not is_immutable(self.value):
            self.moment = None
        value = self.slot.fold(self.value, stored_events(page))
        self.moment = None
        self.value = value
        self.moment = moment
        self.slot.entry.pages_read += 1

    def take(self) -> Any:
        """Returns the value, which will not be put back."""
        self.moment = None
        return self.value

    def put_back(self) -> None:
        moment = self.moment
        self.moment = None
        if moment:
            self._shelf.put(Folded(self.value, moment))


def load(store: Store, slots: Sequence[Slot], moment: Moment, caught: Caught = ()) -> Moment:
    """Brings each state to the moment or a later one, which it returns. Or gives the slot its error."""
    loader = _Loader(store, slots, moment, caught)
    try:
        loader.run()
        loader.end()
    except BaseException:
        # Unlike `finally`, this also runs if an interrupt hits `end` itself.
        loader.end()
        raise
    return loader.moment


class _Loader:
    def __init__(self, store: Store, slots: Sequence[Slot], moment: Moment, caught: Caught) -> None:
        self.moment = moment
        self._store = store
        # All callers lock in the same order.
        self._slots = sorted(slots, key=lambda slot: id(slot.entry))
        self._caught = caught
        self._taken: list[_Catchup] = []

    def run(self) -> None:
        for slot in self._slots:
            slot.entry.lock()
        originals: dict[Slot, _Catchup] = {}
        spares: dict[Slot, _Catchup | None] = {}
        for slot in self._slots:
            try:
                originals[slot] = self._take(slot, slot.entry.original) or self._restart(slot)
                spares[slot] = self._take_spare(slot, originals[slot]) if slot._is_for_decision else None
            except self._caught as error:
                slot.fail(error)
        self._catch_up()
        for slot in self._slots:
            try:
                if not slot.has_failed:
                    slot._begin(originals[slot], spares[slot])
            except self._caught as error:
                slot.fail(error)

    def end(self) -> None:
        for catchup in self._taken:
            catchup.put_back()
        for slot in self._slots:
            slot.entry.unlock()

    def _take(self, slot: Slot, shelf: Shelf) -> _Catchup | None:
        if not (folded := shelf.take()):
            return None
        catchup = _Catchup(slot, shelf, folded.value, folded.moment)
        self._taken.append(catchup)
        if folded.moment.opening == self.moment.opening or self._still_holds(slot, folded.moment):
            return catchup
        self._taken.pop()
        return None

    def _take_spare(self, slot: Slot, original: _Catchup) -> _Catchup | None:
        # Reads advance only the original. A new copy is then cheaper than folding their events again.
        spare = slot.entry.spare.peek()
        if spare and original.moment and spare.moment.end + PAGE < original.moment.end:
            slot.entry.spare.take()
        return self._take(slot, slot.entry.spare)

    def _restart(self, slot: Slot) -> _Catchup:
        catchup = _Catchup(slot, slot.entry.original, slot.copied(slot.entry.start.value), None)
        self._taken.append(catchup)
        return catchup

    def _still_holds(self, slot: Slot, earlier: Moment) -> bool:
        """Whether the journal still has all events of a state from before it was opened again, as after a fork."""
        # Once the process has closed the directory, other tools may have replaced the files, which nothing detects.
        if earlier.epoch is not self.moment.epoch:
            return False
        try:
            self._store.page(Scope(_NOTHING, slot.entry.start.after, earlier.position), 1)
        except (MissingEvents, StalePosition):
            return False
        return True

    def _catch_up(self) -> None:
        """Values that start at the same event share their reads."""
        # Another caller may have folded later events, which cannot be taken out again.
        if any(catchup.moment and catchup.moment.end > self.moment.end for catchup in self._taken):
            self.moment = self._store.now()
        starts: dict[tuple[int, str | None], list[_Catchup]] = {}
        for catchup in self._taken:
            if catchup.moment and catchup.moment.end == self.moment.end:
                catchup.moment = self.moment
            else:
                starts.setdefault(catchup.start(), []).append(catchup)
        for together in starts.values():
            self._read(together)

    def _read(self, together: list[_Catchup]) -> None:
        try:
            self._fold_pages(together)
        except self._caught as error:
            for catchup in together:
                if catchup.slot.has_failed:
                    continue
                # A corrupt event must fail only the states that it matches.
                if isinstance(error, Corrupt) and len(together) > 1:
                    self._read([catchup])
                else:
                    catchup.slot.fail(error)

    def _fold_pages(self, together: list[_Catchup]) -> None:
        queries = [catchup.slot.query for catchup in together]
        matcher = Matcher(queries) if len(together) > 1 else None
        scope = Scope([item for query in queries for item in query], *together[0].start())
        while not all(catchup.slot.has_failed for catchup in together):
            page = self._store.batches(scope, self.moment.end + 1)
            reached = self.moment
            if page.has_more:
                last = page.rows[-1][0]
                reached = reached._replace(end=last, position=position_of(last, page.position))
            parts = _divide(page, matcher, len(together)) if matcher else [page]
            for catchup, part in zip(together, parts):
                try:
                    if not catchup.slot.has_failed:
                        catchup.fold(part, reached)
                except self._caught as error:
                    catchup.slot.fail(error)
            if not page.has_more:
                return
            scope = Scope(scope.query, reached.end, reached.position)


def _divide(page: Page, matcher: Matcher, count: int) -> list[Page]:
    """Returns the page that each query would have got alone."""
    indexes: list[list[int]] = [[] for _ in range(count)]
    for index, (_, type, source, _, tags, _) in enumerate(page.rows):
        for query in matcher.of_stored(type, source, tags):
            indexes[query].append(index)
    ends = page.batch_ends()
    parts = []
    for own in indexes:
        rows = [page.rows[index] for index in own]
        linked = [page.rows[index][0] for index, later in pairwise(own) if ends[index] == ends[later]]
        parts.append(Page(rows, page.has_more, page.end, page.position, linked))
    return parts
