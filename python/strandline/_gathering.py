"""Gathers the `decide_on` calls on one entity into a group, while the group before them is at work.

No result depends on which calls share a group. Each rule runs in the thread and the context of its caller.
"""

from __future__ import annotations

import asyncio
import contextvars
import os
import threading
from typing import Any, TypeVar

from ._group import Call, Group
from ._store import in_thread

G = TypeVar("G", bound="_Gathering")

CALLS_MAX = 256
# The seconds for which a thread waits for the rules of others, and for their load.
RULE_PATIENCE, LOAD_PATIENCE = 0.05, 5

# Signal handlers can enter it again.
_lock = threading.RLock()
# The newest group for each journal, event loop and query.
_newest: dict[object, Any] = {}


class _Gathering(Group):
    def __init__(self, first: Call) -> None:
        super().__init__(first)
        self.keys: list[object] = []
        self.is_open = True

    @classmethod
    def join(cls: type[G], call: Call, loop: object) -> tuple[G, G | None]:  # noqa: PYI019 (Python 3.10)
        """Returns the group of a call, and the group that a new one should wait for."""
        call.store.check_open()
        with _lock:
            group, previous, keys = None, None, []
            for state in () if call.is_alone else call.states:
                known = _newest.get(key := (call.store.key, loop, state._query._items))
                if known and not group and known.is_open and len(known.calls) < CALLS_MAX:
                    (group := known).calls.append(call)
                else:
                    previous = known or previous
                    keys.append(key)
            joined: G = group or cls(call)
            for key in keys:
                _newest[key] = joined
                joined.keys.append(key)
            return joined, previous

    def close(self) -> None:
        """Admits no more calls. The load comes later, so each call sees all that was stored before it began."""
        with _lock:
            self.is_open = False

    def forget(self) -> None:
        with _lock:
            for key in self.keys:
                if _newest.get(key) is self:
                    del _newest[key]


class Threads(_Gathering):
    """The first thread loads. The last one appends, or any that has waited too long for a rule."""

    def __init__(self, first: Call) -> None:
        super().__init__(first)
        self._loaded, self._ended, self._in_rule = threading.Event(), threading.Event(), threading.Lock()
        self._decided = 0

    @classmethod
    def decide_on(cls, call: Call) -> range:
        # Ctrl-C and other signals raise their exceptions in the main thread, so that never works for others.
        call.is_alone = threading.current_thread() is threading.main_thread()
        while call.outcome is None:
            group, previous = cls.join(call, None)
            try:
                if group.calls[0] is call:
                    group._lead(previous)
                group._take_part(call)
            finally:
                group._end()
            group._ended.wait()
        return call.result()

    def _lead(self, previous: Threads | None) -> None:
        try:
            if previous and previous._loaded.wait(LOAD_PATIENCE):
                previous._ended.wait(RULE_PATIENCE)
            self.close()
            self.turn.take(self.load)
        finally:
            self._loaded.set()

    def _take_part(self, call: Call) -> None:
        self._loaded.wait()
        if self._in_rule.acquire(timeout=RULE_PATIENCE):
            try:
                self.decide(call)
                self._decided += 1
            finally:
                self._in_rule.release()
            if self._decided < len(self.calls):
                self._ended.wait(RULE_PATIENCE)

    def _end(self) -> None:
        # Until the load has ended, only the first thread may touch the calls.
        if self._loaded.is_set() and self.seal():
            try:
                self.store()
            except BaseException:
                self.doubt()
                raise
            finally:
                self.forget()
                self._ended.set()


class Tasks(_Gathering):
    """A separate task works for the group, so that any caller can be cancelled."""

    _task: asyncio.Task[None]

    def __init__(self, first: Call) -> None:
        super().__init__(first)
        self._callers: list[tuple[Call, contextvars.Context, asyncio.Future[None]]] = []

    @classmethod
    async def decide_on(cls, call: Call) -> range:
        loop = asyncio.get_running_loop()
        while call.outcome is None:
            group, previous = cls.join(call, loop)
            group._callers.append((call, contextvars.copy_context(), ended := loop.create_future()))
            if group.calls[0] is call:
                group._task = loop.create_task(group._run(previous))
                group._task.add_done_callback(group._end)
            await ended
        return call.result()

    async def _run(self, previous: Tasks | None) -> None:
        if previous:
            # Its callers wake first, so their next calls can still join.
            await asyncio.wait([previous._task])
        self.close()
        if not self.guess():
            await self.turn.take_async(self.load)
        for call, context, ended in self._callers:
            try:
                if not ended.cancelled():
                    context.run(self.decide, call)
            except BaseException as error:  # noqa: BLE001 (its caller gets it)
                call.outcome = error
        await in_thread(self.store)

    def _end(self, task: asyncio.Task[None]) -> None:
        self.forget()
        if failure := asyncio.CancelledError() if task.cancelled() else task.exception():
            self.doubt()
        # Calls that need another attempt wake first, so that new calls cannot starve them.
        for call, _, ended in sorted(self._callers, key=lambda caller: caller[0].outcome is not None):
            if call.outcome is None:
                call.outcome = failure
            if not ended.cancelled():
                ended.set_result(None)


def _reset() -> None:
    """A forked child lacks the threads that work for these groups."""
    global _lock
    _lock = threading.RLock()
    _newest.clear()


if os.name == "posix":
    os.register_at_fork(after_in_child=_reset)
