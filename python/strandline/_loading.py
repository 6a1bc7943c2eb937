"""Brings cached states up to date.

A cached state is what a new process would compute: its start, changed by the fold for each stored event. Rules and
callers get only copies of it, and events that are not stored yet are tried on a copy too.

The cached value is the *original*. The copy on which a decision has tried its events is kept as the *spare*, so that
the next decision can continue with it. An immutable value needs no copies.
"""

from __future__ import annotations

import contextlib
import copy
from abc import ABC, abstractmethod
from collections.abc import Iterable, Sequence
from typing import Any

from ._connection import check_cancellation
from ._copies import copied, is_immutable
from ._states import Entry, Folded, Shelf, State
from ._store import PAGE, Moment, Page
from ._values import StoredEvent

# The exceptions that fail only the calls that need one state. A caller that works alone catches none.
Caught = tuple[type[BaseException], ...]


class Slot:
    """A state during one read, or one attempt to decide."""

    def __init__(self, state: State[Any], entry: Entry, is_for_decision: bool) -> None:
        self.entry = entry
        self.query = state._query._items
        self.error: BaseException | None = None
        self.has_failed = False
        # The moment to which the state was loaded.
        self.moment: Moment | None = None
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

    def resume(self, cached: Folded) -> None:
        """Begins with an immutable value of the cache, which needs no load."""
        self.moment = cached.moment
        self.advance(cached.value, is_immutable=True)

    def keep(self, moment: Moment) -> None:
        """Caches the value of a decision, which must have exactly the stored events up to the moment."""
        shelf = self.entry.original if self.is_immutable else self.entry.spare
        shelf.put(Folded(self.value, moment, self.is_immutable))

    def _begin(self, original: Catchup, spare: Catchup | None) -> None:
        """Sets the values of the slot at the end of a load."""
        self.moment = original.moment
        argument = self.copied(original.value)
        if argument is original.value:
            original.is_immutable = True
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


class Catchup:
    """A value that one caller has taken from its shelf, to fold further events into it."""

    def __init__(self, slot: Slot, shelf: Shelf, value: Any, moment: Moment | None) -> None:
        self.slot = slot
        self.value = value
        # `None` for a start that no read has checked yet, and for a value that may be half changed.
        self.moment = moment
        # Set when the load is complete.
        self.is_immutable = False
        self._shelf = shelf

    def restart(self) -> None:
        self.moment = None
        self.value = self.slot.copied(self.slot.entry.start.value)

    def start(self) -> tuple[int, str | None]:
        if self.moment:
            return self.moment.end, self.moment.position
        return self.slot.entry.start.after, self.slot.entry.start.position

    def fold(self, page: Page, moment: Moment) -> None:
        # If the fold fails or is interrupted, a mutable value is lost.
        if page.rows and not is_immutable(self.value):
            self.moment = None
        value = self.slot.fold(self.value, page.rows.events())
        self.moment = None
        self.value = value
        self.moment = moment
        self.slot.entry.pages_read += 1
        self.slot.entry.was_outdated = bool(page.rows)

    def take(self) -> Any:
        """Returns the value, which will not be put back."""
        self.moment = None
        return self.value

    def put_back(self) -> None:
        moment = self.moment
        self.moment = None
        if moment:
            self._shelf.put(Folded(self.value, moment, self.is_immutable))


class Loader(ABC):
    """Takes the values of some states from the cache, lets `_catch_up` fold into them, and puts them back."""

    def __init__(self, slots: Sequence[Slot], caught: Caught) -> None:
        # All callers lock in the same order.
        self._slots = sorted(slots, key=lambda slot: id(slot.entry))
        self._caught = caught
        self._taken: list[Catchup] = []

    def _still_holds(self, slot: Slot, earlier: Moment) -> bool:
        """Whether a cached value can be continued. A server checks that itself, with each request."""
        return True

    @abstractmethod
    def _catch_up(self) -> None:
        """Brings all taken values to the same event."""

    def _check_wait(self) -> None:
        """Raises if the caller should stop waiting for the load of another."""
        check_cancellation()

    def load(self) -> None:
        """Brings all states to the same moment, or gives a slot its error."""
        try:
            self._run()
            self._end()
        except BaseException:
            # Unlike `finally`, this also runs if an interrupt hits `_end` itself.
            self._end()
            raise

    def _run(self) -> None:
        for slot in self._slots:
            slot.entry.lock(self._check_wait)

        originals: dict[Slot, Catchup] = {}
        spares: dict[Slot, Catchup | None] = {}
        for slot in self._slots:
            try:
                originals[slot] = self._take_original(slot)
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

    def _end(self) -> None:
        for catchup in self._taken:
            catchup.put_back()
        for slot in self._slots:
            slot.entry.unlock()

    def _take(self, slot: Slot, shelf: Shelf) -> Catchup | None:
        folded = shelf.take()
        if not folded:
            return None
        catchup = Catchup(slot, shelf, folded.value, folded.moment)
        self._taken.append(catchup)
        if self._still_holds(slot, folded.moment):
            return catchup
        self._taken.pop()
        return None

    def _take_original(self, slot: Slot) -> Catchup:
        return self._take(slot, slot.entry.original) or self._restart(slot)

    def _take_spare(self, slot: Slot, original: Catchup) -> Catchup | None:
        # Reads advance only the original. A new copy is then cheaper than folding their events again.
        spare = slot.entry.spare.peek()
        if spare and original.moment and spare.moment.end + PAGE < original.moment.end:
            slot.entry.spare.take()
        return self._take(slot, slot.entry.spare)

    def _restart(self, slot: Slot) -> Catchup:
        value = slot.copied(slot.entry.start.value)
        catchup = Catchup(slot, slot.entry.original, value, moment=None)
        self._taken.append(catchup)
        return catchup

    def _fold(self, catchup: Catchup, page: Page, moment: Moment) -> None:
        try:
            if not catchup.slot.has_failed:
                catchup.fold(page, moment)
        except self._caught as error:
            catchup.slot.fail(error)
