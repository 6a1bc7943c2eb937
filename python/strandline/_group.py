"""One attempt of several `decide_on` calls: one load, their rules in order, and one append under one condition.

Each rule sees the events of the rules before it. So its answer, even a refusal, counts only once these are stored.
`answer` runs the code of a caller, which can be interrupted. It changes nothing on which an earlier answer depends.
"""

from __future__ import annotations

import weakref
from abc import ABC, abstractmethod
from collections.abc import Callable, Sequence
from typing import Any, Generic, TypeVar, cast

from . import _arguments as check
from ._errors import Closed, Conflict, Error, unconfirmed
from ._loading import Caught, Slot
from ._native import Matcher
from ._states import Entry, State, now
from ._store import Draft, Moment, Store
from ._turns import Turn
from ._values import Event, drafts_of, is_revealed, listed, provisional

S = TypeVar("S", bound=Store)

ATTEMPTS_MAX = 32
# After this many conflicts, a call decides alone, so that the states of other calls cannot defeat it.
GROUPED_ATTEMPTS_MAX = 8
# Only the events of a single call can be larger, so a batch that is too large fails no other call.
BYTES_MAX = 1 << 20


class Call:
    """A call of `decide_on`."""

    # The numbers of its events, or its exception. `None` as long as it needs another attempt.
    outcome: range | BaseException | None = None
    conflicts = 0.0
    # The duration of its slowest attempt.
    seconds = 0.0
    is_alone = False
    # Whether its next attempt must ask the server about its cached states.
    must_read = False
    # Whether it has had nothing to append. A node must then send fresh states, so that such an answer is final.
    has_refused = False

    def __init__(self, store: Store, states: object, rule: Callable[..., object]) -> None:
        if isinstance(states, State):
            self.states: Sequence[State[Any]] = (states,)
        elif isinstance(states, (list, tuple)) and states:
            self.states = [check.instance(f"states[{index}]", state, State) for index, state in enumerate(states)]
        else:
            raise check.wrong("states", "a result of States.of, or a list of at least one", states)
        if not callable(rule):
            raise check.wrong("rule", "a function", rule)
        self.store = store
        self.rule = rule
        self.began = now()
        # Keeps its states between attempts, even if the cache does not.
        self.entries: dict[State[Any], Entry] = {}

    def result(self) -> range:
        if isinstance(self.outcome, BaseException):
            raise self.outcome
        assert self.outcome is not None
        return self.outcome


class Answer:
    """The result of a rule, and of the folds of its events."""

    drafts: Sequence[Draft] = ()
    size = 0
    refusal: Exception | None = None
    # Whether the events are too large for this group.
    must_wait = False
    # The new value of each changed state, and whether it is immutable.
    values: tuple[tuple[Slot, Any, bool], ...] = ()
    # The states whose values cannot be trusted any more.
    spoiled: frozenset[Slot] = frozenset()


class Group(ABC, Generic[S]):
    """A directory and a server differ only in the abstract steps."""

    # The turn that a server keeps for the next group, after a conflict.
    kept_turn: int | None = None

    def __init__(self, calls: Sequence[Call], caught: Caught, turn: Turn[S]) -> None:
        self.calls = calls
        self.turn = turn
        self._caught = caught
        self._moment: Moment | None = None
        self._drafts: list[Draft] = []
        self._bytes = 0
        # The answers that wait for the append: the indexes of a call's events among the drafts, or its exception.
        self._pending: dict[Call, range | Exception] = {}
        self._changed: set[Slot] = set()
        self._spoiled: set[Slot] = set()
        self._is_stored = False
        self._find_states()

    def _find_states(self) -> None:
        slots: dict[object, Slot] = {}
        self._slots_of: dict[Call, list[Slot]] = {}
        for call in self.calls:
            own = self._slots_of[call] = []
            for state in call.states:
                if not (slot := slots.get((state._kind, state._query._items, state._start.identity))):
                    entry = call.entries[state] = call.entries.get(state) or state._entry(call.store)
                    # The cache may have found that the start equals that of an earlier call.
                    key = state._kind, state._query._items, entry.start.identity
                    slot = slots[key] = slots.get(key) or Slot(state, entry, is_for_decision=True)
                own.append(slot)
        self._slots = list(slots.values())
        self._matcher = Matcher([slot.query for slot in self._slots])

    @abstractmethod
    def guess(self) -> bool:
        """Takes the states from the cache, if that needs neither a request nor a fold. The append checks the guess."""

    @abstractmethod
    def _load(self) -> bool:
        """Loads the states, and sets `_moment`. Returns `False` if the turn has not come yet."""

    @abstractmethod
    def _is_fresh_for(self, call: Call) -> bool:
        """Whether the states have all events that were acknowledged before a call began."""

    @abstractmethod
    def _confirm(self) -> None:
        """Ends an attempt without events. Answers that `_settle` does not get need another attempt."""

    @abstractmethod
    def _append(self, moment: Moment) -> bool | None:
        """Appends the events, and calls `_settle` or `_note_defeat`. Returns the result of `store`."""

    def load(self) -> bool | None:
        """Loads the states of all calls. Returns `None` if the turn has not come yet."""
        try:
            if not self._load():
                return None
        except Error as error:
            self._refuse_all(error)
            return False
        for call, slots in self._slots_of.items():
            for slot in slots:
                if slot.error is not None and call.outcome is None:
                    self._refuse(call, slot.error)
        return True

    def wants(self, call: Call) -> bool:
        """Whether the rule of a call can run now. A call without an outcome otherwise needs the next attempt."""
        if not self._moment or call.outcome is not None or self._spoiled or self._bytes > BYTES_MAX:
            return False
        for slot in self._slots_of[call]:
            if slot.has_failed:
                return False
        return True

    def answer(self, call: Call) -> Answer:
        """Runs the rule of a call, and tries its events on the states. The next rule must wait for `accept`."""
        answer = Answer()
        try:
            call.store.check_open()
            events = listed("the result of rule", call.rule(*[slot.copy() for slot in self._slots_of[call]]))
            drafts = drafts_of(events)
            matches, size = self._matcher.of_new(drafts)
            if self._drafts and self._bytes + size > BYTES_MAX:
                answer.must_wait = True
                return answer
            self._try_events(call, events, matches, answer)
        except Exception as error:  # noqa: BLE001 (its caller gets it)
            answer.refusal = error
            return answer
        answer.drafts = drafts
        answer.size = size
        return answer

    def _try_events(self, call: Call, events: list[Event], matches: list[list[int]], answer: Answer) -> None:
        changes: dict[Slot, list[int]] = {}
        for index, slot_indexes in enumerate(matches):
            for slot_index in slot_indexes:
                changes.setdefault(self._slots[slot_index], []).append(index)
        try:
            for slot, indexes in changes.items():
                try:
                    if not slot.has_failed:
                        self._try_on(slot, events, indexes, answer)
                except Exception:
                    # Once stored, such an event would fail every later decision on this state.
                    if slot in self._slots_of[call]:
                        raise
                    answer.spoiled |= {slot}
        except Exception:
            answer.values = ()
            answer.spoiled = frozenset(slot for slot in changes if not slot.is_immutable)
            raise

    def _try_on(self, slot: Slot, events: list[Event], indexes: list[int], answer: Answer) -> None:
        assert self._moment
        first = self._moment.end + len(self._drafts) + 1
        value = slot.value
        may_differ = False
        for index in indexes:
            event = provisional(events[index], first + index, self._moment.position, index != indexes[-1])
            value = slot.fold(value, (event,), is_stored=False)
            may_differ |= is_revealed(event)
            kept = weakref.ref(event)
            del event
            may_differ |= kept() is not None
        if may_differ:
            answer.spoiled |= {slot}
        else:
            answer.values += ((slot, value, slot.is_immutable and slot.copied(value) is value),)

    def accept(self, call: Call, answer: Answer | None) -> None:
        """Takes the answer of a call. Without one, its rule was interrupted or is still running."""
        if not answer or answer.must_wait:
            call.is_alone = True
            if not answer:
                self._spoiled.update(self._slots)
            return
        if answer.spoiled:
            self._spoiled |= answer.spoiled
        for slot, value, is_immutable in answer.values:
            slot.advance(value, is_immutable=is_immutable)
            self._changed.add(slot)
        first = len(self._drafts)
        self._drafts += answer.drafts
        self._bytes += answer.size
        result = range(first, len(self._drafts)) if answer.refusal is None else answer.refusal
        if self._drafts or not self._is_fresh_for(call):
            self._pending[call] = result
        else:
            call.outcome = result

    def accept_late(self, call: Call, answer: Answer) -> None:
        """Passes on the exception of a rule that was too slow for `accept`, if all events that it saw are stored.

        That exception can be the timeout of its thread, which another attempt would lose.
        """
        if call.outcome is None and (self._is_stored or (not self._drafts and self._is_fresh_for(call))):
            call.outcome = answer.refusal

    def store(self) -> bool | None:
        """Appends the events, and gives each call its outcome, unless it needs another attempt.

        Returns `None` if the append must wait for the turn of an entity that it changes.
        """
        if not (self._drafts and self._moment):
            self._confirm()
            self._keep_unchanged()
            return False
        try:
            is_stored = self._append(self._moment)
        except (Error, ValueError) as error:
            self._fail(error)
            is_stored = False
        if is_stored is False:
            self._keep_unchanged()
        return is_stored

    def abort(self, error: BaseException) -> None:
        """Ends all calls, because the thread or task of the group has failed. The append may still succeed."""
        failure = unconfirmed(
            f"the thread or task that appended for this call was interrupted by {type(error).__name__}"
        )
        failure.__cause__ = error
        self._fail(failure)
        for call in self.calls:
            if call.outcome is None:
                call.outcome = error

    def _settle(self, numbers: range) -> None:
        """Gives each answer to its call, because the states have held, and all events are stored."""
        self._is_stored = True
        for call, result in self._pending.items():
            call.outcome = (numbers[result.start : result.stop] or range(0)) if isinstance(result, range) else result

    def _keep_unchanged(self) -> None:
        """Saves the next decision a copy. The original of an immutable value is in the cache already."""
        for slot in self._slots:
            is_unchanged = slot not in self._changed and slot not in self._spoiled
            if self._moment and slot.moment and is_unchanged and not slot.has_failed and not slot.is_immutable:
                slot.keep(slot.moment)

    def _fail(self, error: Exception) -> None:
        for call, result in self._pending.items():
            if call.outcome is None and isinstance(result, range) and result:
                self._refuse(call, error)

    def _refuse_all(self, error: Exception) -> None:
        for call in self.calls:
            if call.outcome is None:
                self._refuse(call, error)

    def _refuse(self, call: Call, error: BaseException) -> None:
        # The group may have used the handle of another call.
        is_foreign = isinstance(error, Closed) and any(other.store.is_closed for other in self.calls)
        if call.store.is_closed or not is_foreign:
            call.outcome = error

    def _note_defeat(self, weight: float, cause: Error | None = None) -> None:
        for call in self._pending:
            call.conflicts += weight
            call.is_alone |= call.conflicts >= GROUPED_ATTEMPTS_MAX
            if call.conflicts >= ATTEMPTS_MAX:
                call.outcome = cause or Conflict(
                    f"the state changed during {ATTEMPTS_MAX} attempts in a row, so nothing was appended; "
                    "use decide_on for all appends to this entity, or make the rule faster"
                )

    def _store(self) -> S:
        """Any handle will do, but a cancelled call may have closed its own."""
        waiting = (call.store for call in self.calls if call.outcome is None and not call.store.is_closed)
        return cast(S, next(waiting, self.calls[0].store))
