"""The calls of a handler that run at once, in threads or in tasks."""

from __future__ import annotations

import asyncio
import concurrent.futures
import contextvars
import os
import queue
import threading
from collections.abc import Coroutine
from typing import Any

from ._store import Draft
from ._waits import InTask, finish

# The events that a call has returned, or its exception.
Result = list[Draft] | BaseException
Call = Coroutine[Any, Any, Result]


class InThreads:
    """`ThreadPoolExecutor` would refuse new calls once the main thread has ended, although the follower still runs."""

    def __init__(self) -> None:
        # Each call stays here until the core has its result.
        self.running: dict[int, concurrent.futures.Future[Result]] = {}
        self._jobs: queue.Queue[tuple[Call, concurrent.futures.Future[Result]] | None] = queue.Queue()
        self._threads = 0

    def start(self, seq: int, call: Call) -> None:
        if self._threads <= len(self.running):
            self._add_thread()
        future: concurrent.futures.Future[Result] = concurrent.futures.Future()
        self._jobs.put((call, future))
        self.running[seq] = future

    async def wait(self, seconds: float) -> None:
        concurrent.futures.wait(self.running.values(), seconds, concurrent.futures.FIRST_COMPLETED)

    def interrupt(self) -> None:
        """A thread cannot be interrupted, so the run waits for its result."""

    def end(self) -> None:
        for _ in range(self._threads):
            self._jobs.put(None)

    def _add_thread(self) -> None:
        context = contextvars.copy_context()
        try:
            threading.Thread(target=context.run, args=[self._work], name="strandline-handler", daemon=True).start()
        except RuntimeError:
            # If the system allows no further thread, the call waits for one of the others.
            if not self._threads:
                raise
        else:
            self._threads += 1

    def _work(self) -> None:
        process = os.getpid()
        while os.getpid() == process and (job := self._jobs.get()):
            call, future = job
            future.set_result(finish(call))


class InTasks:
    def __init__(self, waits: InTask) -> None:
        self.running: dict[int, asyncio.Task[Result]] = {}
        self._waits = waits

    def start(self, seq: int, call: Call) -> None:
        self.running[seq] = asyncio.create_task(call)

    async def wait(self, seconds: float) -> None:
        if self.running:
            first = asyncio.wait(self.running.values(), timeout=seconds, return_when=asyncio.FIRST_COMPLETED)
            await self._waits.outlast(first)

    def interrupt(self) -> None:
        for task in self.running.values():
            task.cancel()

    def end(self) -> None:
        self.interrupt()


Calls = InThreads | InTasks


def first_finished(calls: Calls) -> tuple[int, Result] | None:
    for seq, call in calls.running.items():
        if call.done():
            return seq, asyncio.CancelledError() if call.cancelled() else call.result()
    return None
