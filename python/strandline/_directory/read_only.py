"""Reads the files of a journal directly, beside any writer."""

from __future__ import annotations

import logging
import os
import time
from collections.abc import Sequence
from typing import Any

from .._connection import check_cancellation
from .._errors import Unavailable
from .._native import Ends, Reader, Request
from .._notices import Notices
from .._store import Draft, Moment, Scope
from .store import LocalStore

# The pauses in which a call waits for the proof of written events, in seconds. An idle writer adds it after 50 ms.
PROOF_PAUSES = (0.001, 0.003, *[0.01] * 10, *[0.1] * 9)
# The pause between the reads of a waiting follower, in seconds.
FOLLOWER_PAUSE = 0.05


class _Polling(Notices):
    def _fetch(self) -> None:
        while self._is_needed():
            time.sleep(FOLLOWER_PAUSE)
            self.tickets.notify_all()


class ReadOnlyStore(LocalStore):
    """A handle that takes no lock, and creates no file."""

    def __init__(self, path: str, name: str, verify: str, timeout: float) -> None:
        super().__init__(timeout)
        self.is_read_only = True
        self.key = object()
        self.location = os.path.join(os.getcwd(), path) if not os.path.isabs(path) else path
        self.name = name
        self._verify = verify
        self._polling = _Polling()
        # The reader of each process, because another thread may have locked the parent's during the fork.
        self._readers: dict[int, Reader] = {}
        # The proven position at which a wait for more proofs has failed.
        self._stalled_at: str | None = None
        self._reader().refresh()
        self._others = self._reader().others()
        if not self._others and not any(file.endswith(".seg") for file in os.listdir(self.location)):
            message = "%s has no journal yet, so reads return nothing; check the path, and that its volume is mounted"
            logging.getLogger("strandline").warning(message, self.location)

    @property
    def notices(self) -> Notices:
        if self._polling.process != os.getpid():
            self._polling = _Polling()
        return self._polling

    def close(self) -> None:
        super().close()
        self._readers.clear()

    def append(self, events: Sequence[Draft], condition: Scope | None) -> range:
        raise AssertionError("the journal refuses this call")

    def now(self) -> Moment:
        ends = self._await_proof(wanted=None, required=None)
        # With a new epoch, no cached state survives another opening.
        return Moment(object(), ends.opening, ends.proven, ends.position, ends.erasure)

    def _await_events(self, after: int, before: int | None, may_end_early: bool) -> None:
        wanted = None if before is None else max(before - 1, after)
        required = after if may_end_early else wanted
        self._await_proof(wanted, required)

    def _call(self, request: Request) -> Any:
        return self._reader().read(request)

    def _reader(self) -> Reader:
        self.check_open()
        process = os.getpid()
        reader = self._readers.get(process)
        if reader:
            return reader
        reader = Reader(self.location, self.name, self._verify)
        return self._readers.setdefault(process, reader)

    def _await_proof(self, wanted: int | None, required: int | None) -> Ends:
        """Waits for the proof of the events up to `wanted` that are written now, because they may be acknowledged.

        Fails if one up to `required` remains unproven. `None` stands for the last written event.
        """
        ends = self._reader().refresh()
        needed = ends.written if wanted is None else min(wanted, ends.written)
        required = needed if required is None else min(required, needed)

        pauses = iter(PROOF_PAUSES)
        while ends.proven < min(needed, ends.written) and ends.position != self._stalled_at:
            if pause := next(pauses, None):
                check_cancellation()
                time.sleep(pause)
                ends = self._reader().refresh()
            else:
                self._stalled_at = ends.position

        if ends.proven < min(required, ends.written):
            raise Unavailable(
                f"{self.location}: the events after {ends.proven} may be acknowledged, but the files do not prove that "
                "they are durable; try again when a writer has opened or synced the journal, "
                f"or select with before={ends.proven + 1}"
            )
        return ends
