"""Measures for how long the servers have answered no handle of this process.

The core knows that for one handle. But handles share states, lines and threads, so a call can wait behind the requests
of other handles while its own has sent nothing.
"""

from __future__ import annotations

import time
import weakref

# A request reports much more often. So during a longer gap, no request has waited, or the process was suspended.
GAP_MAX = 1

_shared: weakref.WeakValueDictionary[object, Outage] = weakref.WeakValueDictionary()


class Outage:
    """The last period in which requests have waited, and none has got an answer. Times are of `time.monotonic`."""

    def __init__(self) -> None:
        self._began = 0.0
        self._seen_at = 0.0
        self._answered_at = 0.0

    @classmethod
    def shared(cls, key: object) -> Outage:
        return _shared.setdefault(key, cls())

    def note_answer(self) -> None:
        self._answered_at = time.monotonic()

    def note_waiting(self, due: float) -> None:
        """Notes that a request still lacks the answer that it has expected from this time on."""
        now = time.monotonic()
        if now < due:
            return
        has_gap = now - self._seen_at > GAP_MAX
        if has_gap or self._seen_at < self._answered_at:
            was_suspended = now - max(due, self._seen_at) > GAP_MAX
            self._began = now if was_suspended else due
        self._seen_at = now

    def part_of(self, waited: float) -> float:
        """Returns how many of the last `waited` seconds belong to an outage that no answer has ended."""
        if self._seen_at < self._answered_at:
            return 0
        start = max(self._began, self._answered_at, time.monotonic() - waited)
        return max(self._seen_at - start, 0)
