"""One attempt of several `decide_on` calls: one load, their rules in order, and one append under one condition.

Each rule sees the events of the rules before it. So its answer, even a refusal, counts only once these are stored.
"""

from __future__ import annotations

import threading
from collections.abc import Callable, Sequence
from operator import attrgetter
from typing import Any

from . import _arguments as check
from ._errors import Closed, Conflict, Error, unconfirmed
from ._native import Matcher
from ._states import Slot, State, copied, load
from ._store import Draft, Moment, Scope, Store, position_of
from ._turns import Turn
from ._values import Event, NotStored, drafts_of, listed

ATTEMPTS_MAX = 32
# After this many conflicts, a call decides alone, so that the states of other calls cannot defeat it.
GROUPED_ATTEMPTS_MAX = 8
# Only the events of a single call can be larger, so a batch that is too large fails no other call.
BYTES_MAX = 1 << 20

_VALUE = attrgetter("value")


class Call:
    """A call of `decide_on`."""

    # The numbers of its events, or its exception. `None` as long as it needs another attempt.
    outcome: range | BaseException | None = None
    slots: Sequence[Slot] = ()
    conflicts, seconds, is_alone = 0, 0.0, False

    def __init__(self, store: Store, states: object, rule: Callable[..., object]) -> None:
        if isinstance(states, State):
            self.states: Sequence[State[Any]] = (states,)
        elif isinstance(states, (list, tuple)) and states:
            self.states = [check.instance(f"states[{index}]", state, State) for index, state in enumerate(states)]
        else:
            raise check.wrong("states", "a result of States.of, or a list of at least one", states)
        check.function("rule", rule)
        self.store, self.rule = store, rule

    def result(self) -> range:
        if isinstance(self.outcome, BaseException):
            raise self.outcome
        assert self.outcome is not None
        return self.outcome


class Group:
    def __init__(self, first: Call) -> None:
        self.calls, self.turn = [first], Turn(first.store)
        self._moment: Moment | None = None
        self._drafts: list[Draft] = []
        self._bytes, self._is_guess, self._is_only_writer = 0, False, False
        # Each answer is the range of a call's events among the drafts, or its exception.
        self._answers: list[tuple[Call, range | Exception]] = []
        # A slow rule in another thread can end after the group has stopped waiting for it.
        self._lock, self._is_sealed = threading.Lock(), False

    def _find_states(self) -> None:
        slots: dict[object, Slot] = {}
        for call in self.calls:
            own = []
            for index, state in enumerate(call.states):
                slot = slots.get(state._key)
                if not (slot and state._starts_as(slot.state._initial)):
                    new = Slot(state, call.store, call.slots[index].folded if call.slots else None)
                    slots[new if slot else state._key] = new
                    slot = new
                own.append(slot)
            call.slots = own
        self._slots = list(slots.values())
        self._matcher = Matcher([slot.query for slot in self._slots])
        self._query = [item for slot in self._slots for item in slot.query]

    def guess(self) -> bool:
        """Skips the load if this process has just been the only writer. The append's condition checks the guess."""
        link = self._store().link
        # Only a successful append allows another guess.
        moment, link.undisturbed_at = link.undisturbed_at, None
        if moment is None:
            return False
        self._find_states()
        for slot in self._slots:
            if not slot.folded or slot.folded.moment is not moment:
                return False
            slot.value, self._moment = slot.folded.value, slot.folded.moment
        self._is_guess = self._is_only_writer = True
        return True

    def load(self) -> bool | None:
        """Loads the states of all calls. Returns `None` if the turn has not come yet."""
        self._find_states()
        store, self._moment = self._store(), None
        self.turn.seconds = max(call.seconds for call in self.calls)
        try:
            if not (moment := self.turn.ask(store, self._query)):
                return None
        except Error as error:
            for call in self.calls:
                self._refuse(call, error)
            return False
        self._is_only_writer = all(slot.folded and slot.folded.moment == moment for slot in self._slots)
        load(store, self._slots, moment)
        self._moment = moment
        return True

    def decide(self, call: Call) -> None:
        """Runs the rule of a call, unless that must wait for the next attempt. Only one rule may run at a time."""
        if not self._moment or self._is_sealed or self._bytes > BYTES_MAX:
            return
        for slot in call.slots:
            if slot.error or slot.is_outdated:
                return self._refuse(call, slot.error)
        answer: range | Exception
        try:
            events = listed("the result of rule", call.rule(*map(copied, map(_VALUE, call.slots))))
            drafts = drafts_of(events)
            matches, size = self._matcher.of_new(drafts)
            values = self._folded(call, events, matches)
            answer = range(len(self._drafts), len(self._drafts) + len(drafts))
        except Exception as error:  # noqa: BLE001 (its caller gets it)
            drafts, size, values, answer = [], 0, {}, error
        with self._lock:
            if self._is_sealed or (self._drafts and self._bytes + size > BYTES_MAX):
                call.is_alone = True
            elif not (drafts or self._drafts or self._is_guess):
                call.outcome = answer
            else:
                self._drafts += drafts
                self._bytes += size
                self._answers.append((call, answer))
                for slot, value in values.items():
                    slot.value, slot.is_outdated = value, value is NotStored

    def _folded(self, call: Call, events: list[Event], matches: list[list[int]]) -> dict[Slot, Any]:
        """Returns the values that new events change. A value is `NotStored` if it must be loaded after the append."""
        changes: dict[Slot, list[Event]] = {}
        for event, indexes in zip(events, matches):
            for index in indexes:
                changes.setdefault(self._slots[index], []).append(event)
        values = {}
        for slot, own in changes.items():
            try:
                values[slot] = NotStored if slot.error or slot.is_outdated else slot.after(own)
            except NotStored:
                values[slot] = NotStored
            except Exception:
                # Once stored, such an event would fail every later decision on this state.
                if slot in call.slots:
                    raise
                values[slot] = NotStored
        return values

    def seal(self) -> bool:
        """Accepts no more answers. The one caller that gets `True` must call `store`."""
        with self._lock:
            was_sealed, self._is_sealed = self._is_sealed, True
            return not was_sealed

    def doubt(self) -> None:
        """Keeps all calls from being repeated, because the result of the append is unknown."""
        self._fail(unconfirmed("the thread or task that appended for this call was interrupted"))

    def store(self) -> None:
        """Appends the events, and gives each call its outcome, unless it needs another attempt."""
        if not (self._drafts and (moment := self._moment)):
            return self.turn.leave(self._store())
        try:
            numbers = self.turn.append(self._store(), self._drafts, Scope(self._query, moment.end, moment.position))
        except Conflict:
            return self._note_conflict(moment)
        except (Error, ValueError) as error:
            return self._fail(error)
        for call, answer in self._answers:
            call.outcome = (numbers[answer.start : answer.stop] or range(0)) if isinstance(answer, range) else answer
        # The condition proves that no other event matches. An empty journal may have had no history yet.
        later = moment._replace(end=numbers[-1], position=position_of(numbers[-1], moment.position))
        for slot in self._slots:
            if moment.end and not slot.error and not slot.is_outdated:
                slot.keep(later)
        self._store().link.undisturbed_at = later if self._is_only_writer else None

    def _fail(self, error: Exception) -> None:
        for call, answer in self._answers:
            if call.outcome is None and isinstance(answer, range) and answer:
                self._refuse(call, error)

    def _refuse(self, call: Call, error: Exception | None) -> None:
        # The group may have used the handle of another call. The next attempt checks the call's own.
        if not (isinstance(error, Closed) and any(other.store.is_closed for other in self.calls)):
            call.outcome = error

    def _note_conflict(self, moment: Moment) -> None:
        for call, _ in self._answers:
            call.conflicts += moment.has_turns
            call.seconds = max(call.seconds, self.turn.seconds)
            call.is_alone |= call.conflicts >= GROUPED_ATTEMPTS_MAX
            if call.conflicts >= ATTEMPTS_MAX:
                call.outcome = Conflict(
                    f"the state changed during {ATTEMPTS_MAX} attempts in a row, so nothing was appended; "
                    "use decide_on for all appends to this entity, or make the rule faster"
                )

    def _store(self) -> Store:
        """Any handle will do, but a cancelled call may have closed its own."""
        waiting = (call.store for call in self.calls if call.outcome is None and not call.store.is_closed)
        return next(waiting, self.calls[0].store)
