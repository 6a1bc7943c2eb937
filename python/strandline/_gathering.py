"""Lines up the `decide_on` calls on one entity, and serves them in groups.

No caller works for another, because a timeout, an interrupt or a cancellation can end it at any moment. A separate
thread or task loads and appends for a line. Each rule runs in the thread and the context of its caller.

No result depends on which calls share a line or a group, so finding a line needs no lock.
"""

from __future__ import annotations

import asyncio
import contextlib
import contextvars
import copy
import os
import queue
import threading
from collections import deque
from typing import Any, Generic, TypeVar

from ._group import Answer, Call, Group
from ._places import group_of

P = TypeVar("P", bound="_Place")

CALLS_MAX = 256
# The seconds for which the thread of a line waits for a rule.
RULE_PATIENCE = 0.05
# The seconds for which a caller waits for that thread to begin with its call.
LINE_PATIENCE = 5
# The seconds for which that thread waits for the next call of a caller that it has served.
LINGER = 0.0003

# The newest place for each journal, event loop and query.
_newest: dict[object, Any] = {}


class _Place:
    """One attempt of a call in a line."""

    line: Any = None
    # Whether its caller has stopped waiting.
    is_abandoned = False
    # Whether a group has asked for the answer of its rule.
    is_asked = False

    def __init__(self, call: Call, loop: object) -> None:
        store = call.store
        if store.is_closed:
            store.check_open()
        self.call = call
        self._keys = []
        for state in () if call.is_alone else call.states:
            # A handle with a short timeout must not fail the calls of other handles.
            self._keys.append((store.key, store.timeout, loop, state._query._items))

    def find_line(self, last: _Line[Any] | None) -> Any:
        """Returns the line of an earlier call on one of the states, unless it is idle. `last` is that of its own attempt."""
        if last and last.kept_turn:
            # The request of another line may be waiting for that turn.
            return last if last.is_active() and not self.call.is_alone else None
        for key in self._keys:
            earlier = _newest.get(key)
            if earlier and earlier.line.is_active():
                return earlier.line
        return None

    def announce(self, line: _Line[Any]) -> None:
        self.line = line
        for key in self._keys:
            _newest[key] = self

    def forget(self) -> None:
        for key in self._keys:
            if _newest.get(key) is self:
                _newest.pop(key, None)

    def release(self) -> None:
        """Wakes the caller, who has an outcome or needs another place."""
        raise NotImplementedError


class _Line(Generic[P]):
    def __init__(self, last: _Line[P] | None) -> None:
        # The turn that a server keeps for the next group. A new line takes it from the last line of its caller.
        self.kept_turn: int | None = last._take_turn() if last else None
        self._waiting: deque[P] = deque()
        # The places that have left the line. They stay announced for a while, so that their callers find it again.
        self._served: list[P] = []
        self._group_size = CALLS_MAX

    def is_active(self) -> bool:
        raise NotImplementedError

    def _take_turn(self) -> int | None:
        turn, self.kept_turn = self.kept_turn, None
        return turn

    def _keep_turn(self, group: Group[Any]) -> None:
        self.kept_turn = group.kept_turn or self.kept_turn

    def _add(self, place: P, is_retry: bool) -> None:
        place.announce(self)
        # New calls must not starve those that need another attempt.
        if is_retry:
            self._waiting.appendleft(place)
        else:
            self._waiting.append(place)

    def _next_places(self) -> list[P]:
        """Returns the next group. Its load comes later, so each call sees all that was stored before it began."""
        self._forget_served()
        places: list[P] = []
        while self._waiting and len(places) < self._group_size:
            place = self._waiting.popleft()
            if place.is_abandoned:
                place.forget()
            else:
                places.append(place)
        return places

    def _settle(self, places: list[P]) -> None:
        unasked = []
        for place in places:
            if place.is_asked or place.call.outcome is not None:
                self._served.append(place)
            else:
                unasked.append(place)
        self._waiting.extendleft(reversed(unasked))
        # A group can end early. The next one then loads the states of only as many calls as it is likely to serve.
        if unasked:
            self._group_size = max(len(self._served), 1)
        else:
            self._group_size = min(2 * self._group_size, CALLS_MAX)
        for place in self._served:
            place.release()

    def _forget_served(self) -> None:
        for place in self._served:
            place.forget()
        self._served = []


class _ThreadPlace(_Place):
    def __init__(self, call: Call) -> None:
        super().__init__(call, None)
        # A relay when the rule is due, and `None` at the end.
        self.inbox: queue.SimpleQueue[_Relay | None] = queue.SimpleQueue()
        self.relay: _Relay | None = None

    def wait(self) -> bool:
        """Runs the rule when it is due, and waits for the end. Returns `False` if the line is stuck."""
        try:
            relay = self.inbox.get(timeout=LINE_PATIENCE)
        except queue.Empty:
            return False
        if relay:
            answer = relay.run(self)
            self.inbox.get()
            relay.group.accept_late(self.call, answer)
        return True

    def abandon(self) -> None:
        self.is_abandoned = True
        if relay := self.relay:
            relay.drop(self)

    def release(self) -> None:
        self.relay = None
        self.inbox.put(None)


class _Relay:
    """Runs the rules of a group. Each thread wakes the next one itself, which saves a switch between threads."""

    def __init__(self, group: Group[Any], places: list[_ThreadPlace]) -> None:
        self.group = group
        self._rest = iter(places)
        self._current: _ThreadPlace | None = None
        self._lock = threading.Lock()
        self._ended: queue.SimpleQueue[None] = queue.SimpleQueue()

    def supervise(self) -> bool:
        """Waits until the rules have run, or one is slow or interrupted. Returns whether the group can be stored."""
        self._pass_on()
        while current := self._current:
            with contextlib.suppress(queue.Empty):
                self._ended.get(timeout=RULE_PATIENCE)
                break
            if current is self._current:
                break
        # An interrupt may have left the lock held.
        has_lock = self._lock.acquire(timeout=1)
        unanswered = self._current
        self._current = None
        self._rest = iter(())
        if not has_lock:
            return False
        if unanswered:
            self.group.accept(unanswered.call, None)
        self._lock.release()
        return True

    def run(self, place: _ThreadPlace) -> Answer:
        answer = self.group.answer(place.call)
        with self._lock:
            # After an interrupt in `accept`, the place is still current. `supervise` then discards all values.
            if self._current is place:
                self.group.accept(place.call, answer)
                self._pass_on()
        return answer

    def drop(self, place: _ThreadPlace) -> None:
        if self._current is place:
            self._ended.put(None)

    def _pass_on(self) -> None:
        for place in self._rest:
            if not place.is_abandoned and self.group.wants(place.call):
                self._current = place
                place.is_asked = True
                place.relay = self
                place.inbox.put(self)
                return
        self._current = None
        self._ended.put(None)


class Threads(_Line[_ThreadPlace]):
    """The first caller decides by itself. A thread is started only if further calls arrive meanwhile."""

    def __init__(self, last: Threads | None) -> None:
        super().__init__(last)
        self._is_stuck = False
        self._is_first_storing = False
        # Held while the first caller decides.
        self._first = threading.Lock()
        # Held by the thread of the line.
        self._worker = threading.Lock()
        # Released for each new place.
        self._bell = threading.Lock()

    @classmethod
    def decide_on(cls, call: Call) -> range:
        # In a group, the exception of a signal handler would pass for a refusal, which a conflict discards.
        call.is_alone = threading.current_thread() is threading.main_thread()
        last = None
        while call.outcome is None:
            place = _ThreadPlace(call)
            if not (line := place.find_line(last)):
                line = cls(last)
                line._decide_first(place)
            elif not line._wait(place, is_retry=last is not None):
                # The line can still write to the old object, but will get no events for it.
                call = copy.copy(call)
                call.is_alone = True
            last = line
        return call.result()

    def is_active(self) -> bool:
        return not self._is_stuck and (self._first.locked() or self._worker.locked())

    def _decide_first(self, place: _ThreadPlace) -> None:
        call = place.call
        group = group_of([call], (), self._take_turn())
        with self._first:
            try:
                place.announce(self)
                group.turn.take(group.load)
                if group.wants(call):
                    group.accept(call, group.answer(call))
                self._is_first_storing = True
                group.turn.take(group.store)
                self._keep_turn(group)
            finally:
                self._is_first_storing = False
                place.forget()
                group.turn.leave(call.store)

    def _wait(self, place: _ThreadPlace, is_retry: bool) -> bool:
        try:
            self._add(place, is_retry)
            with contextlib.suppress(RuntimeError):
                self._bell.release()
            if (self._worker.locked() or self._start_worker()) and place.wait():
                return True
            self._is_stuck = True
            place.forget()
            return False
        finally:
            place.abandon()

    def _start_worker(self) -> bool:
        context = contextvars.copy_context()
        try:
            threading.Thread(target=context.run, args=[self._work], name="strandline-line", daemon=True).start()
        except RuntimeError:
            # No thread can be started, for example during the exit.
            return False
        return True

    def _work(self) -> None:
        # A caller adds its place before it looks at the lock, so either it or this loop notices the other.
        while self._waiting and self._worker.acquire(blocking=False):
            try:
                self._wait_for_first()
                while places := self._next_places():
                    self._serve(places)
                    self._linger()
            finally:
                self._worker.release()

    def _wait_for_first(self) -> None:
        """Leaves a slow rule behind, but no append. The next group would wait for the turn that its conflict brings."""
        while not self._first.acquire(timeout=RULE_PATIENCE):
            if not self._is_first_storing:
                return
        self._first.release()

    def _linger(self) -> None:
        """Lets the callers that were just served join the next group, as long as they keep coming."""
        expected = len(self._waiting) + len(self._served)
        patience = LINGER
        if self.kept_turn:
            # The calls without an outcome are sure to come, and all should use the turn.
            expected = len(self._waiting) + sum(place.call.outcome is None for place in self._served)
            patience = RULE_PATIENCE
        self._bell.acquire(blocking=False)
        while expected > 1 and len(self._waiting) < expected and self._bell.acquire(timeout=patience):
            pass

    def _serve(self, places: list[_ThreadPlace]) -> None:
        group = group_of([place.call for place in places], (BaseException,), self._take_turn())
        try:
            group.turn.take(group.load)
            if _Relay(group, places).supervise():
                group.turn.take(group.store)
            else:
                group.turn.leave(places[0].call.store)
        except BaseException as error:  # noqa: BLE001 (the callers get it)
            group.abort(error)
        self._keep_turn(group)
        self._settle(places)


class _TaskPlace(_Place):
    def __init__(self, call: Call, loop: asyncio.AbstractEventLoop) -> None:
        super().__init__(call, loop)
        self.context = contextvars.copy_context()
        self.released: asyncio.Future[None] = loop.create_future()

    @property
    def is_abandoned(self) -> bool:  # type: ignore[override]
        return self.released.cancelled()

    def release(self) -> None:
        if not self.released.done():
            self.released.set_result(None)


class Tasks(_Line[_TaskPlace]):
    def __init__(self, loop: asyncio.AbstractEventLoop, last: Tasks | None) -> None:
        super().__init__(last)
        self._task = loop.create_task(self._work())
        self._task.add_done_callback(self._end)

    @classmethod
    async def decide_on(cls, call: Call) -> range:
        loop = asyncio.get_running_loop()
        last = None
        while call.outcome is None:
            place = _TaskPlace(call, loop)
            line = place.find_line(last) or cls(loop, last)
            line._add(place, is_retry=last is not None)
            await place.released
            last = line
        return call.result()

    def is_active(self) -> bool:
        return not self._task.done()

    async def _work(self) -> None:
        while places := self._next_places():
            group = group_of([place.call for place in places], (BaseException,), self._take_turn())
            try:
                await self._serve(group, places)
            except BaseException as error:
                group.abort(error)
                raise
            finally:
                self._keep_turn(group)
                self._settle(places)
            # The callers wake first, so their next calls can join the next group.
            await asyncio.sleep(0)

    async def _serve(self, group: Group[Any], places: list[_TaskPlace]) -> None:
        if not group.guess():
            await group.turn.take_async(group.load)
        for place in places:
            if not place.is_abandoned and group.wants(place.call):
                place.is_asked = True
                answer = None
                try:
                    answer = place.context.run(group.answer, place.call)
                except BaseException as error:  # noqa: BLE001 (its caller gets it)
                    place.call.outcome = error
                group.accept(place.call, answer)
        await group.turn.take_async(group.store)

    def _end(self, task: asyncio.Task[None]) -> None:
        """If the task has failed or was cancelled, the callers that still wait begin another line."""
        if not task.cancelled():
            # The calls of its group have the exception already.
            task.exception()
        self._served += self._waiting
        for place in self._served:
            place.release()
        self._forget_served()


if os.name == "posix":
    # A forked child lacks the threads that work for these lines.
    os.register_at_fork(after_in_child=_newest.clear)
