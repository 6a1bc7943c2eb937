"""Lines up concurrent `decide_on` calls on the same query, and serves them in groups. Read `_group.py` first.

1. For each attempt, a caller creates a *waiter*. It joins the *line* of an earlier call that shares one of its queries,
   or else begins a new line.
2. The *worker* of the line takes waiters from its front, and forms a `Group` of their calls. It loads the states, has
   the rules run in order, and commits. The calls that arrive meanwhile form the next group.
3. The worker wakes the callers. One that has no outcome yet, as after a conflict, returns to the front of a line.

The worker is a separate thread (`ThreadLine`) or task (`TaskLine`). No caller works for another, because a timeout, an
interrupt or a cancellation can end it at any moment. But each rule runs in the thread and the context of its caller.

A line orders the calls of one process, and the *turns* of `_turns.py` order the groups of all processes. Both only save
work, because the condition of the append keeps each result correct. So finding a line needs no lock.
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

from ._errors import Unavailable
from ._group import Answer, Call, Group
from ._native import GroupRules
from ._notices import start_thread
from ._places import group_of

W = TypeVar("W", bound="_Waiter")

# The seconds for which a worker thread waits for a rule, before it continues without that call.
RULE_PATIENCE = 0.05
# The seconds for which a caller waits for the worker thread to reach its call, before it decides alone.
LINE_PATIENCE = 5
# The seconds for which a worker thread waits for the next call of a caller that it has just served.
LINGER = 0.0003

# The newest waiter for each journal, timeout, event loop and query. A new call finds its line through it.
_newest: dict[object, Any] = {}


class _Waiter:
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

        # Its keys in `_newest`. Without any, it neither finds a line nor is found by other calls.
        self._keys = []
        if not call.is_alone:
            for state in call.states:
                # A handle with a short timeout must not fail the calls of other handles.
                self._keys.append((store.key, store.timeout, loop, state._query._items))

    def find_line(self, previous: _Line[Any] | None) -> Any:
        """Returns an active line to join, or `None`. `previous` is the line of this call's last attempt."""
        if previous and previous.kept_turn:
            # The server holds the turn for this retry. Another line may be waiting for that turn, so joining it would
            # stall both. After `None`, the caller begins a new line, which takes over the turn.
            if previous.is_active() and not self.call.is_alone:
                return previous
            return None

        for key in self._keys:
            earlier = _newest.get(key)
            # A group uses one of its handles, which must not have accepted another server than the others.
            if earlier and earlier.line.is_active() and earlier.call.store.has_server_of(self.call.store):
                return earlier.line
        return None

    def announce(self, line: _Line[Any]) -> None:
        """Lets later calls on the same queries find this line."""
        self.line = line
        for key in self._keys:
            _newest[key] = self

    def forget(self) -> None:
        """Undoes `announce`, except where a newer waiter has replaced this one."""
        for key in self._keys:
            if _newest.get(key) is self:
                _newest.pop(key, None)

    def release(self) -> None:
        """Wakes the caller, who has an outcome or needs another attempt."""
        raise NotImplementedError


class _Line(Generic[W]):
    """The queue of waiters. A subclass adds the worker."""

    def __init__(self, previous: _Line[W] | None) -> None:
        # After a conflict, a server keeps the turn for the next group. A new line takes it from `previous`.
        self.kept_turn: int | None = previous._take_kept_turn() if previous else None
        self._waiting: deque[W] = deque()
        # The waiters of the last group. They stay announced until the next, so their callers find this line again.
        self._served: list[W] = []
        self._group_size = GroupRules.MEMBERS_MAX

    def is_active(self) -> bool:
        """Whether new calls may join this line."""
        raise NotImplementedError

    def _take_kept_turn(self) -> int | None:
        turn = self.kept_turn
        self.kept_turn = None
        return turn

    def _keep_turn(self, group: Group[Any]) -> None:
        self.kept_turn = group.kept_turn or self.kept_turn

    def _add(self, waiter: W, is_retry: bool) -> None:
        waiter.announce(self)
        # New calls must not starve those that need another attempt.
        if is_retry:
            self._waiting.appendleft(waiter)
        else:
            self._waiting.append(waiter)

    def _next_waiters(self) -> list[W]:
        """Takes the waiters for the next group. It loads afterwards, so no call misses an earlier append."""
        self._forget_served()
        waiters: list[W] = []
        while self._waiting and len(waiters) < self._group_size:
            waiter = self._waiting.popleft()
            if waiter.is_abandoned:
                waiter.forget()
            else:
                waiters.append(waiter)
        return waiters

    def _form_group(self, waiters: list[W]) -> Group[Any]:
        calls = [waiter.call for waiter in waiters]
        # Whatever a fold raises during the load belongs to the callers, and must not end the worker.
        return group_of(calls, caught=(BaseException,), kept_turn=self._take_kept_turn())

    def _release_served(self, waiters: list[W]) -> None:
        """Wakes the callers that a group has served. Those that it did not reach return to the front of the line."""
        unasked = []
        for waiter in waiters:
            if waiter.is_asked or waiter.call.outcome is not None:
                self._served.append(waiter)
            else:
                unasked.append(waiter)
        self._waiting.extendleft(reversed(unasked))

        # A group can end early. The next one then loads the states of only as many calls as it is likely to serve.
        if unasked:
            self._group_size = max(len(self._served), 1)
        else:
            self._group_size = min(2 * self._group_size, GroupRules.MEMBERS_MAX)

        for waiter in self._served:
            waiter.release()

    def _forget_served(self) -> None:
        for waiter in self._served:
            waiter.forget()
        self._served = []


class _ThreadWaiter(_Waiter):
    def __init__(self, call: Call) -> None:
        super().__init__(call, loop=None)
        # Receives the relay when the rule is due, and `None` when the group has ended.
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
            # This waits for `release`, without a timeout, because the events may be in the append.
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
    """Runs the rules of a group one after the other, each in the thread of its caller.

    1. In `supervise`, the worker wakes the first caller, and waits.
    2. In `run`, that caller runs its rule, and adds the answer to the group. It then wakes the next caller itself,
       which saves a switch between threads.
    3. The last caller wakes the worker.

    If a rule is slow or interrupted, the worker stops the relay, and commits the answers before it.
    """

    def __init__(self, group: Group[Any], waiters: list[_ThreadWaiter]) -> None:
        self.group = group
        self._unasked = iter(waiters)
        # The waiter whose rule is due. Only its answer is accepted.
        self._current: _ThreadWaiter | None = None
        # Keeps the worker from stopping the relay while a caller adds its answer.
        self._lock = threading.RLock()
        self._ended: queue.SimpleQueue[None] = queue.SimpleQueue()

    def supervise(self) -> bool:
        """Lets the rules run, and returns whether the group can be committed."""
        self._ask_next()
        self._wait_for_rules()
        return self._stop()

    def _wait_for_rules(self) -> None:
        """Waits until all rules have run, or one is slow or interrupted."""
        while current := self._current:
            with contextlib.suppress(queue.Empty):
                self._ended.get(timeout=RULE_PATIENCE)
                return
            is_slow = current is self._current
            if is_slow:
                return

    def _stop(self) -> bool:
        """Accepts no further answer. Returns `False` if a caller may still be adding one."""
        # An interrupt may have left the lock held.
        has_lock = self._lock.acquire(timeout=1)
        unanswered = self._current
        self._current = None
        self._unasked = iter(())
        if not has_lock:
            return False
        if unanswered:
            self.group.leave_behind(unanswered.call)
        self._lock.release()
        return True

    def run(self, waiter: _ThreadWaiter) -> Answer:
        answer = self.group.answer(waiter.call)
        try:
            with self._lock:
                # After an interrupt in `accept`, the waiter is still current. `_stop` then spoils all slots, so that
                # no half-updated value is cached. The accepted events are still committed.
                if self._current is waiter:
                    self.group.accept(waiter.call, answer)
                    self._ask_next()
        except BaseException:
            # An interrupt can prevent the release, and the next caller would then wait for ever.
            with contextlib.suppress(RuntimeError):
                self._lock.release()
            raise
        return answer

    def drop(self, waiter: _ThreadWaiter) -> None:
        """Wakes the worker at once if it waits for a caller that has left."""
        if self._current is waiter:
            self._ended.put(None)

    def _ask_next(self) -> None:
        """Wakes the next caller whose rule can run, or else the worker."""
        for waiter in self._unasked:
            if not waiter.is_abandoned and self.group.can_answer(waiter.call):
                self._current = waiter
                waiter.is_asked = True
                waiter.relay = self
                waiter.inbox.put(self)
                return
        self._current = None
        self._ended.put(None)


class ThreadLine(_Line[_ThreadWaiter]):
    """A line of `decide_on` calls.

    The caller that begins it serves itself, as a group of one. A worker is started only if further calls arrive
    meanwhile. The main thread always decides alone.
    """

    def __init__(self, previous: ThreadLine | None) -> None:
        super().__init__(previous)
        # Whether a caller has given up on the worker. No further call joins such a line.
        self._is_stuck = False
        self._is_first_committing = False
        # Held while the first caller decides.
        self._first_caller = threading.Lock()
        # Held by the worker, so that there is only one.
        self._worker = threading.Lock()
        # Released for each new waiter, to wake a worker that lingers.
        self._bell = threading.Lock()

    @classmethod
    def decide_on(cls, call: Call) -> range:
        # Signal handlers run in the main thread. In a shared group, the exception of one would count as a refusal
        # of the rule, and a conflict would discard it.
        if threading.current_thread() is threading.main_thread():
            return _decide_alone(call)
        previous = None
        while call.outcome is None:
            waiter = _ThreadWaiter(call)
            line = waiter.find_line(previous)
            if line:
                was_served = line._wait_in_line(waiter, is_retry=previous is not None)
                if not was_served:
                    # The stuck worker may still set an outcome on the old object. It cannot append for it,
                    # because only this thread runs the rule.
                    call = copy.copy(call)
                    call.is_alone = True
            else:
                line = cls(previous)
                line._decide_first(waiter)
            previous = line
        return call.result()

    def is_active(self) -> bool:
        return not self._is_stuck and (self._first_caller.locked() or self._worker.locked())

    def _decide_first(self, waiter: _ThreadWaiter) -> None:
        """Makes one attempt in the thread of the caller, while later calls line up behind it."""
        call = waiter.call
        group = group_of([call], caught=(), kept_turn=self._take_kept_turn())
        with self._first_caller:
            try:
                waiter.announce(self)
                group.answer_first()
                self._is_first_committing = True
                group.turn.take(group.commit)
                self._keep_turn(group)
            finally:
                self._is_first_committing = False
                waiter.forget()
                group.turn.leave(call.store)

    def _wait_in_line(self, waiter: _ThreadWaiter, is_retry: bool) -> bool:
        """Joins the line, and waits until a group has served the call. Returns `False` if the line is stuck."""
        try:
            self._add(waiter, is_retry)
            # Another caller may have released the bell already.
            with contextlib.suppress(RuntimeError):
                self._bell.release()
            has_worker = self._worker.locked() or self._start_worker()
            if has_worker and waiter.wait():
                return True
            self._is_stuck = True
            waiter.forget()
            return False
        finally:
            # After an interrupt or a timeout, this makes the worker skip the waiter. It is harmless after a success.
            waiter.abandon()

    def _start_worker(self) -> bool:
        context = contextvars.copy_context()
        worker = start_thread(lambda: context.run(self._work), "strandline-line")
        return worker is not None

    def _work(self) -> None:
        # The outer loop covers this race:
        # 1. The worker finds the line empty.
        # 2. A caller adds its waiter. It sees that the lock is held, and so starts no worker.
        # 3. The worker releases the lock. It must look at the line again, or no thread would serve that caller.
        while self._waiting and self._worker.acquire(blocking=False):
            try:
                self._wait_for_first()
                while waiters := self._next_waiters():
                    self._serve(waiters)
                    self._linger()
            finally:
                self._worker.release()

    def _wait_for_first(self) -> None:
        """Waits for the first caller. Gives up if its load or its rule is slow, but never during its commit.

        If that commit has a conflict, a server keeps the turn. A group that began without that turn would wait for it.
        """
        while not self._first_caller.acquire(timeout=RULE_PATIENCE):
            if not self._is_first_committing:
                return
        self._first_caller.release()

    def _linger(self) -> None:
        """Lets the callers that were just served join the next group, as long as they keep coming."""
        if self.kept_turn:
            # The calls without an outcome are sure to come, and all should use the turn.
            expected = len(self._waiting) + sum(waiter.call.outcome is None for waiter in self._served)
            patience = RULE_PATIENCE
        else:
            expected = len(self._waiting) + len(self._served)
            patience = LINGER

        # This resets the bell, so that only later arrivals end a wait.
        self._bell.acquire(blocking=False)
        if expected <= 1:
            return
        while len(self._waiting) < expected:
            has_arrived = self._bell.acquire(timeout=patience)
            if not has_arrived:
                return

    def _serve(self, waiters: list[_ThreadWaiter]) -> None:
        group = self._form_group(waiters)
        try:
            group.turn.take(group.load)
            can_commit = _Relay(group, waiters).supervise()
            if can_commit:
                group.turn.take(group.commit)
            else:
                group.turn.leave(waiters[0].call.store)
        except BaseException as error:  # noqa: BLE001 (the callers get it)
            group.abort(error)
        self._keep_turn(group)
        self._release_served(waiters)


def _decide_alone(call: Call) -> range:
    """Decides in the thread of the caller, in groups of one and without a line."""
    kept_turn = None
    while call.outcome is None:
        call.store.check_open()
        group = group_of([call], caught=(), kept_turn=kept_turn)
        try:
            group.answer_first()
            group.turn.take(group.commit)
        finally:
            group.turn.leave(call.store)
        kept_turn = group.kept_turn
    return call.result()


class _TaskWaiter(_Waiter):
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


class TaskLine(_Line[_TaskWaiter]):
    """A line of `decide_on_async` calls. The worker runs each rule itself, in the context of its caller."""

    def __init__(self, loop: asyncio.AbstractEventLoop, previous: TaskLine | None) -> None:
        super().__init__(previous)
        self._task = loop.create_task(self._work())
        self._task.add_done_callback(self._end)

    @classmethod
    async def decide_on(cls, call: Call) -> range:
        loop = asyncio.get_running_loop()
        previous = None
        while call.outcome is None:
            waiter = _TaskWaiter(call, loop)
            line = waiter.find_line(previous) or cls(loop, previous)
            line._add(waiter, is_retry=previous is not None)
            await waiter.released
            previous = line
        return call.result()

    def is_active(self) -> bool:
        return not self._task.done()

    async def _work(self) -> None:
        while waiters := self._next_waiters():
            group = self._form_group(waiters)
            try:
                await self._serve(group, waiters)
            except Unavailable as error:
                # No thread became free in time, so nothing was sent.
                group.give_up(error)
            except BaseException as error:
                group.abort(error)
                raise
            finally:
                self._keep_turn(group)
                self._release_served(waiters)
            # The callers wake first, so their next calls can join the next group.
            await asyncio.sleep(0)

    async def _serve(self, group: Group[Any], waiters: list[_TaskWaiter]) -> None:
        # A guess saves the switch to a thread that a load needs.
        if not group.guess():
            is_loaded = await group.turn.take_async(group.load, group.since)
            if not is_loaded:
                await group.turn.leave_async(waiters[0].call.store)
                return

        for waiter in waiters:
            if waiter.is_abandoned or not group.can_answer(waiter.call):
                continue
            waiter.is_asked = True
            try:
                answer = waiter.context.run(group.answer, waiter.call)
            except BaseException as error:  # noqa: BLE001 (its caller gets it)
                waiter.call.outcome = error
                group.leave_behind(waiter.call)
            else:
                group.accept(waiter.call, answer)

        await group.turn.take_async(group.commit)

    def _end(self, task: asyncio.Task[None]) -> None:
        """Wakes the callers that still wait when the worker ends, as after a failure. They begin another line."""
        if not task.cancelled():
            # This keeps asyncio from logging the exception, which the calls of the group have already.
            task.exception()
        self._served += self._waiting
        for waiter in self._served:
            waiter.release()
        self._forget_served()


if os.name == "posix":
    # A forked child lacks the threads that work for these lines.
    os.register_at_fork(after_in_child=_newest.clear)
