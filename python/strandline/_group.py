"""Serves several `decide_on` calls with one load and one append, so that they share a sync.

A `Group` is one attempt for its calls. `_gathering.py` chooses these calls, and takes the group through three steps:

1. `load` brings the states of all calls up to date, or *guesses* that the cached ones are, as is usual on a server.
   Calls on the same state share one `Slot`, which holds its value for this attempt. The cache has an `Entry` instead.
2. The rules run one after the other. `answer` runs a rule, and folds its events into the states. `accept` then adds
   that result to the group, so the next rule sees these events, although they are not stored yet.
3. `commit` appends all events as one atomic batch, under the condition that no other writer has changed a state.

For example, two calls want the last seat. The first rule returns an event. The second rule sees it, and refuses. If the
append then fails, the seat may still be free. So an answer, even a refusal, becomes the `outcome` of its call only when
all events that its rule saw are stored, and its states are known to have been current. A call that ends without an
outcome needs another attempt, in a new group.

Step 2 has two methods because `answer` runs the code of a caller, which can be slow or interrupted. Its folds can
change the values of slots in place, but only `accept` adds events to the batch. So the group can commit the earlier
answers while `answer` is still running.

A slot is *spoiled* if its value may differ from the fold of the stored events and the accepted ones. That value is not
cached, and the group runs no further rule. It still commits the answers that it has.
"""

from __future__ import annotations

import time
import weakref
from abc import ABC, abstractmethod
from collections.abc import Callable, Sequence
from operator import attrgetter
from typing import Any, Generic, TypeVar, cast

from . import _arguments as check
from ._errors import Closed, Conflict, Error, unconfirmed
from ._loading import Caught, Slot
from ._native import DecisionProgress, Matcher
from ._states import Entry, Folded, State
from ._store import Draft, Moment, Store
from ._turns import Turn
from ._values import Event, drafts_of, is_revealed, listed, provisional

S = TypeVar("S", bound=Store)

# After this many conflicts, a call decides alone, so that the states of other calls cannot defeat it.
GROUPED_ATTEMPTS_MAX = 8
# The limit for the events of a group. Only a single call can exceed it, so an oversized batch fails no other call.
BYTES_MAX = 1 << 20

_since_of: Callable[[Call], float] = attrgetter("since")


class Call:
    """A call of `decide_on`, through all its attempts."""

    # The numbers of its events, or its exception. `None` as long as it needs another attempt.
    outcome: range | BaseException | None = None
    # Whether it gets its own group from now on.
    is_alone = False
    # In a directory, the duration of the slowest attempt. The next one asks for a turn that is long enough.
    slowest_seconds = 0.0
    # Whether a server has rejected a cached state. The next attempt must then read before it runs the rule.
    must_read = False
    # Whether an attempt had nothing to append. A node must then send fresh states, so that such an answer is final.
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
        # Counts its defeats, and knows which answers of a server are recent enough for it.
        self.progress = DecisionProgress()
        # The timeout of a server counts from this time.
        self.since = time.monotonic()
        # Keeps its states between attempts, even if the cache does not.
        self.entries: dict[State[Any], Entry] = {}

    def result(self) -> range:
        if isinstance(self.outcome, BaseException):
            raise self.outcome
        assert self.outcome is not None
        return self.outcome


class Answer:
    """The result of one run of a rule, and the effect of its events on the states."""

    # The events to append, and an upper limit for their bytes.
    drafts: Sequence[Draft] = ()
    size = 0
    # The exception of the rule, or of checking and folding its events. There are no drafts then.
    refusal: Exception | None = None
    # Whether the events do not fit into this group. There are no drafts then either.
    is_too_large = False

    # Each changed slot, its new value, and whether that value is immutable.
    values: tuple[tuple[Slot, Any, bool], ...] = ()
    spoiled: frozenset[Slot] = frozenset()


class Group(ABC, Generic[S]):
    """One attempt for several calls. A directory and a server each implement the abstract methods."""

    # The turn that a server keeps for the next group, after a conflict.
    kept_turn: int | None = None

    def __init__(self, calls: Sequence[Call], caught: Caught, turn: Turn[S]) -> None:
        self.calls = calls
        self.turn = turn
        # The time at which the oldest call began.
        self.since = min(map(_since_of, calls))
        self._caught = caught
        # The end of the journal up to which the states are loaded. `None` until a load succeeds.
        self._moment: Moment | None = None

        # The events of all accepted answers.
        self._drafts: list[Draft] = []
        self._bytes = 0
        # The answers that wait for the append: the indexes of a call's events among the drafts, or its exception.
        self._pending: dict[Call, range | Exception] = {}
        self._is_stored = False

        # The slots whose values include accepted events.
        self._changed: set[Slot] = set()
        self._spoiled: set[Slot] = set()
        self._assign_slots()

    def _assign_slots(self) -> None:
        """Creates one slot for each distinct state, and lists the slots of each call in the order of its states."""
        slots: dict[object, Slot] = {}
        self._slots_of: dict[Call, list[Slot]] = {}
        for call in self.calls:
            own_slots = []
            for state in call.states:
                key = state._kind, state._query._items, state._start.identity
                slot = slots.get(key)
                if not slot:
                    entry = call.entries.get(state) or state._entry(call.store)
                    call.entries[state] = entry
                    # The cache may have found that the start equals that of an earlier call.
                    key = state._kind, state._query._items, entry.start.identity
                    slot = slots.get(key) or Slot(state, entry, is_for_decision=True)
                    slots[key] = slot
                own_slots.append(slot)
            self._slots_of[call] = own_slots

        self._slots = list(slots.values())
        self._matcher = Matcher([slot.query for slot in self._slots])

    def guess(self) -> bool:
        """Takes the states from the cache in place of `load`, if that needs neither a request nor a fold.

        Returns whether it did. These states may be outdated, which the condition of the append detects.
        """
        cached = [slot.entry.original.peek() for slot in self._slots]
        usable = [folded for folded in cached if folded and folded.is_immutable]
        if len(usable) < len(cached) or not self._accept_guess(usable):
            return False
        for slot, folded in zip(self._slots, usable):
            slot.resume(folded)
        self._moment = usable[0].moment
        return True

    @abstractmethod
    def _accept_guess(self, cached: list[Folded]) -> bool:
        """Returns whether the rules will run on these values, which must all be from one moment."""

    @abstractmethod
    def _load(self) -> bool:
        """Loads the states, and sets `_moment`. Returns `False` if the turn has not come yet."""

    @abstractmethod
    def _is_fresh_for(self, call: Call) -> bool:
        """Whether the states of a call have all events that were acknowledged before it began."""

    def _end_without_events(self) -> None:
        """Ends the turn. A group that can confirm that the rules saw current states also calls `_release_answers`."""
        self.turn.leave(self._handle())

    @abstractmethod
    def _append(self, moment: Moment) -> bool | None:
        """Appends the events, and calls `_release_answers` or `_count_conflict`. Returns the result of `commit`."""

    def load(self) -> bool | None:
        """Loads the states of all calls, and returns whether that worked. An error becomes the outcome of its calls.

        Returns `None` if the turn has not come yet. `Turn.take` then waits, and calls this again.
        """
        try:
            if not self._load():
                return None
        except Error as error:
            self.give_up(error)
            return False

        for call, slots in self._slots_of.items():
            for slot in slots:
                if slot.error is not None and call.outcome is None:
                    self._fail_call(call, slot.error)
        return True

    def can_answer(self, call: Call) -> bool:
        """Whether the rule of a call can run now. A call without an outcome otherwise needs the next attempt."""
        if not self._moment or call.outcome is not None:
            return False
        if self._spoiled or self._bytes > BYTES_MAX:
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
            arguments = [slot.copy() for slot in self._slots_of[call]]
            returned = call.rule(*arguments)
            # The copies can be large, and the folds may make further ones.
            del arguments
            events = listed("the result of rule", returned)

            drafts = drafts_of(events)
            matches, size = self._matcher.of_new(drafts)
            if self._drafts and self._bytes + size > BYTES_MAX:
                answer.is_too_large = True
                return answer
            self._try_events(call, events, matches, answer)
        except Exception as error:  # noqa: BLE001 (its caller gets it)
            answer.refusal = error
            return answer

        answer.drafts = drafts
        answer.size = size
        return answer

    def _try_events(self, call: Call, events: list[Event], matches: list[list[int]], answer: Answer) -> None:
        """Folds new events into the states of all calls. For each event, `matches` has the indexes of its slots."""
        changes: dict[Slot, list[int]] = {}
        for index, slot_indexes in enumerate(matches):
            for slot_index in slot_indexes:
                changes.setdefault(self._slots[slot_index], []).append(index)

        try:
            for slot, indexes in changes.items():
                if slot.has_failed:
                    continue
                try:
                    self._try_on(slot, events, indexes, answer)
                except Exception:
                    # Once stored, such an event would fail every later decision on this state.
                    if slot in self._slots_of[call]:
                        raise
                    # The fold of another call must not refuse this one.
                    answer.spoiled |= {slot}
        except Exception:
            # The events are discarded, but their folds may have changed mutable values in place.
            answer.values = ()
            answer.spoiled = frozenset(slot for slot in changes if not slot.is_immutable)
            raise

    def _try_on(self, slot: Slot, events: list[Event], indexes: list[int], answer: Answer) -> None:
        """Folds the events with these indexes into one state, and notes the result in the answer.

        Their numbers and times are only estimates. So a fold that reads these, or keeps an event, spoils the slot.
        """
        assert self._moment
        first_seq = self._moment.end + len(self._drafts) + 1
        value = slot.value
        uses_estimates = False
        for index in indexes:
            continues_batch = index != indexes[-1]
            event = provisional(events[index], first_seq + index, self._moment.position, continues_batch)
            value = slot.fold(value, (event,), is_stored=False)
            uses_estimates |= is_revealed(event)
            # The event survives `del` only if the fold has kept it.
            kept = weakref.ref(event)
            del event
            uses_estimates |= kept() is not None

        if uses_estimates:
            answer.spoiled |= {slot}
        else:
            is_immutable = slot.is_immutable and slot.copied(value) is value
            answer.values += ((slot, value, is_immutable),)

    def accept(self, call: Call, answer: Answer) -> None:
        """Adds the answer of a call to the group, so that the next rule sees its events."""
        if answer.is_too_large:
            call.is_alone = True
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
        if self._is_final_without_append(call):
            call.outcome = result
        else:
            self._pending[call] = result

    def leave_behind(self, call: Call) -> None:
        """Continues without a call whose `answer` was interrupted or is still running, and so may change any value."""
        call.is_alone = True
        self._spoiled.update(self._slots)

    def accept_late(self, call: Call, answer: Answer) -> None:
        """Passes on the exception of a rule that was left behind, if all events that it saw are stored.

        That exception can be the timeout of its thread, which another attempt would lose.
        """
        if call.outcome is not None:
            return
        if self._is_stored or self._is_final_without_append(call):
            # Without an exception, the outcome stays `None`. The late events are discarded, and the rule runs again.
            call.outcome = answer.refusal

    def _is_final_without_append(self, call: Call) -> bool:
        """Whether the answer of a call depends neither on unstored events nor on states that may be outdated."""
        return not self._drafts and self._is_fresh_for(call)

    def commit(self) -> bool | None:
        """Appends the events, and gives each call its outcome, unless it needs another attempt.

        Returns whether events were stored, or `None` if the append must wait for the turn of an entity that it changes.
        """
        if not self._drafts or not self._moment:
            self._end_without_events()
            self._cache_unchanged()
            return False

        try:
            is_stored = self._append(self._moment)
        except (Error, ValueError) as error:
            self._fail_appending_calls(error)
            is_stored = False
        if is_stored is False:
            self._cache_unchanged()
        return is_stored

    def give_up(self, error: Exception) -> None:
        """Fails the calls after an error that has stored nothing."""
        for call in self.calls:
            if call.outcome is None:
                self._fail_call(call, error)

    def abort(self, error: BaseException) -> None:
        """Ends all calls, because the thread or task of the group has failed. The append may still succeed."""
        failure = unconfirmed(
            f"the thread or task that appended for this call was interrupted by {type(error).__name__}"
        )
        failure.__cause__ = error
        self._fail_appending_calls(failure)
        for call in self.calls:
            if call.outcome is None:
                call.outcome = error

    def _release_answers(self, numbers: range) -> None:
        """Makes each pending answer the outcome of its call. The states were current, and the events got `numbers`."""
        self._is_stored = True
        for call, result in self._pending.items():
            if isinstance(result, range):
                own_numbers = numbers[result.start : result.stop]
                call.outcome = own_numbers or range(0)
            else:
                call.outcome = result

    def _cache_unchanged(self) -> None:
        """Caches the mutable values that no new event has touched, which saves the next decision a copy."""
        if not self._moment:
            return
        for slot in self._slots:
            if slot in self._changed or slot in self._spoiled or slot.has_failed:
                continue
            # An immutable value is in the cache already.
            if slot.moment and not slot.is_immutable:
                slot.keep(slot.moment)

    def _fail_appending_calls(self, error: Exception) -> None:
        """Fails only the calls that have events in the append."""
        for call, result in self._pending.items():
            has_events = isinstance(result, range) and bool(result)
            if call.outcome is None and has_events:
                self._fail_call(call, error)

    def _fail_call(self, call: Call, error: BaseException) -> None:
        # The group may have used the handle of another call. If only that one is closed, this call tries again.
        is_from_closed_handle = isinstance(error, Closed) and any(other.store.is_closed for other in self.calls)
        if call.store.is_closed or not is_from_closed_handle:
            call.outcome = error

    def _count_conflict(self, is_fresh: bool = True, cause: Error | None = None) -> None:
        """Counts a conflict for each pending call. It will try again, alone after many conflicts, until it fails."""
        for call in self._pending:
            progress = call.progress
            progress.note_conflict(is_fresh)
            if progress.defeats >= GROUPED_ATTEMPTS_MAX:
                call.is_alone = True
            if progress.is_defeated:
                call.outcome = cause or Conflict(
                    f"the state changed during {progress.defeats} attempts in a row, so nothing was appended; "
                    "use decide_on for all appends to this entity, or make the rule faster"
                )

    def _handle(self) -> S:
        """Returns a handle for the group's requests. Any will do, but a cancelled call may have closed its own."""
        for call in self.calls:
            if call.outcome is None and not call.store.is_closed:
                return cast(S, call.store)
        return cast(S, self.calls[0].store)
