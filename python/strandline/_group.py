"""Serves several `decide_on` calls with one load and one append, so that they share a sync.

A `Group` is one attempt for its calls. The core decides who may join it, and what its end means for each call
(`core/src/remote/group.rs`). `_gathering.py` chooses the calls, and takes the group through three steps:

1. `load` brings the states of all calls up to date, or *guesses* that the cached ones are, as is usual on a server.
   Calls on the same state share one `Slot`, which holds its value for this attempt. The cache has an `Entry` instead.
2. The rules run one after the other. `answer` runs a rule, and folds its events into the states. `accept` then adds
   that result to the group, so the next rule sees these events, although they are not stored yet.
3. `commit` appends all events as one atomic batch, under the condition that no other writer has changed a state.

A call that ends without an `outcome` needs another attempt, in a new group.

Step 2 has two methods because `answer` runs the code of a caller, which can be slow or interrupted. Its folds can
change the values of slots in place, but only `accept` adds events to the batch. So the group can commit the earlier
answers while `answer` is still running.

A slot is *spoiled* if its value may differ from the fold of the stored events and the accepted ones. That value is not
cached, and the group runs no further rule. It still commits the answers that it has.
"""

from __future__ import annotations

import time
from abc import ABC, abstractmethod
from collections.abc import Callable, Iterable, Sequence
from operator import attrgetter
from typing import Any, Generic, TypeVar, cast

from . import _arguments as check
from ._errors import Closed, Error, contended, kind_of, unconfirmed
from ._loading import Caught, Slot
from ._native import DecisionProgress, GroupRules, Matcher, Rows
from ._states import Entry, Folded, State
from ._store import Draft, Moment, Store
from ._turns import Turn
from ._values import drafts_in

S = TypeVar("S", bound=Store)

_since_of: Callable[[Call], float] = attrgetter("since")


def states_in(states: object) -> Sequence[State[Any]]:
    if isinstance(states, State):
        return (states,)
    if not isinstance(states, (list, tuple)) or not states:
        raise check.wrong("states", "a result of States.of, or a list of at least one", states)
    return [check.instance(f"states[{index}]", state, State) for index, state in enumerate(states)]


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
        self.states = states_in(states)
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

    # The number of the group's events that the rule has seen.
    basis = 0
    # The events to append, and an upper limit for their bytes.
    drafts: Sequence[Draft] = ()
    size = 0
    # The exception of the rule, or of checking and folding its events. There are no drafts then.
    refusal: Exception | None = None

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

        self._rules = GroupRules(len(calls) > 1)
        # The events of all accepted answers.
        self._drafts: list[Draft] = []
        # The answers that wait for the end of the group: their index among its members, and their exception.
        self._pending: dict[Call, tuple[int, Exception | None]] = {}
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
        """Ends the turn. A group that can confirm that the rules saw current states also calls `_end`."""
        self.turn.leave(self._handle())

    @abstractmethod
    def _append(self, moment: Moment) -> bool | None:
        """Appends the events, and calls `_end` or `_count_conflict`. Returns the result of `commit`."""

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
        if not self._moment or call.outcome is not None or not self._rules.is_open():
            return False
        for slot in self._slots_of[call]:
            if slot.has_failed:
                return False
        return True

    def answer(self, call: Call) -> Answer:
        """Runs the rule of a call, and tries its events on the states. The next rule must wait for `accept`."""
        assert self._moment
        answer = Answer()
        answer.basis = len(self._drafts)
        try:
            call.store.check_open()
            # The copies can be large, and the folds may make further ones. So they end with this statement.
            returned = call.rule(*[slot.copy() for slot in self._slots_of[call]])
            drafts = drafts_in("the result of rule", returned)
            changes, size = self._matcher.estimate(drafts, self._moment.end + answer.basis + 1, self._moment.position)
            if self._rules.has_room(size):
                self._try_events(call, changes, answer)
        except Exception as error:  # noqa: BLE001 (its caller gets it)
            answer.refusal = error
            return answer

        answer.drafts = drafts
        answer.size = size
        return answer

    def _try_events(self, call: Call, changes: list[tuple[int, Rows]], answer: Answer) -> None:
        """Folds new events into the states of all calls. `changes` has the index of each slot, and its events."""
        for index, rows in changes:
            slot = self._slots[index]
            if slot.has_failed:
                continue
            try:
                self._try_on(slot, rows, answer)
            except Exception:
                # The fold of another call must not refuse this one.
                if slot not in self._slots_of[call]:
                    answer.spoiled |= {slot}
                    continue
                # Once stored, such an event would fail every later decision on this state. The events are discarded,
                # but their folds may have changed mutable values in place.
                changed = (self._slots[index] for index, _ in changes)
                answer.values = ()
                answer.spoiled = frozenset(slot for slot in changed if not slot.is_immutable)
                raise

    def _try_on(self, slot: Slot, rows: Rows, answer: Answer) -> None:
        """Folds new events into one state, and notes the result in the answer.

        Their numbers and times are only estimates. So a fold that reads these, or keeps an event, spoils the slot.
        """
        value = slot.fold(slot.value, rows.events(), is_stored=False)
        if rows.are_estimates_used():
            answer.spoiled |= {slot}
        else:
            is_immutable = slot.is_immutable and slot.copied(value) is value
            answer.values += ((slot, value, is_immutable),)

    def accept(self, call: Call, answer: Answer) -> None:
        """Adds the answer of a call to the group, so that the next rule sees its events."""
        is_fresh = not answer.drafts and self._is_fresh_for(call)
        joined = self._rules.join(answer.basis, len(answer.drafts), answer.size, is_fresh)
        if answer.spoiled:
            self._spoil(answer.spoiled)
        if not isinstance(joined, int):
            self._settle(call, joined, answer.refusal)
            return

        for slot, value, is_immutable in answer.values:
            slot.advance(value, is_immutable=is_immutable)
            self._changed.add(slot)
        self._drafts += answer.drafts
        self._pending[call] = joined, answer.refusal

    def _spoil(self, slots: Iterable[Slot]) -> None:
        self._spoiled.update(slots)
        self._rules.close()

    def leave_behind(self, call: Call) -> None:
        """Continues without a call whose `answer` was interrupted or is still running, and so may change any value."""
        call.is_alone = True
        self._spoil(self._slots)

    def accept_late(self, call: Call, answer: Answer) -> None:
        """Passes on the exception of a rule that was left behind, if all events that it saw are stored.

        That exception can be the timeout of its thread, which another attempt would lose.
        """
        if call.outcome is not None:
            return
        if self._is_stored or self._rules.is_final(self._is_fresh_for(call)):
            # Without an exception, the outcome stays `None`. The late events are discarded, and the rule runs again.
            call.outcome = answer.refusal

    def answer_first(self) -> None:
        """Loads the states of a group of one call, and accepts the answer of its rule."""
        (call,) = self.calls
        self.turn.take(self.load)
        if self.can_answer(call):
            self.accept(call, self.answer(call))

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
            self._fail(error)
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
        self._fail(failure)
        for call in self.calls:
            if call.outcome is None:
                call.outcome = error

    def _end(self, end: int | str, error: Exception | None = None) -> None:
        """Gives each member its outcome. `end` is the number of the first stored event, or a word for the core."""
        self._is_stored = error is None
        for call, (member, refusal) in self._pending.items():
            if call.outcome is None:
                self._settle(call, self._rules.outcome(member, end), refusal, error)

    def _settle(
        self, call: Call, outcome: range | str, refusal: Exception | None, error: Exception | None = None
    ) -> None:
        if isinstance(outcome, range):
            call.outcome = outcome if refusal is None else refusal
        elif outcome == "alone":
            call.is_alone = True
        elif outcome == "failed":
            assert error is not None
            self._fail_call(call, error)

    def _fail(self, error: Exception) -> None:
        """Ends the group with the error of its request."""
        self._end(kind_of(error), error)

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
            if not progress.may_share:
                call.is_alone = True
            if progress.is_defeated:
                call.outcome = cause or contended(
                    f"the state changed during {progress.defeats} attempts in a row, so nothing was appended; "
                    "use decide_on for all appends to this entity, or make the rule faster"
                )

    def _handle(self) -> S:
        """Returns a handle for the group's requests. Any will do, but a cancelled call may have closed its own."""
        for call in self.calls:
            if call.outcome is None and not call.store.is_closed:
                return cast(S, call.store)
        return cast(S, self.calls[0].store)
