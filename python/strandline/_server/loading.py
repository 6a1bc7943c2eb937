"""Brings cached states up to date, with one request for all of them.

Each value has its own cursor, which the server checks with every read and append. So a cached value is only a guess,
and needs no request before a rule runs.
"""

from __future__ import annotations

import time
from collections import defaultdict
from collections.abc import Sequence

from .._errors import Corrupt, MissingEvents, StalePosition
from .._loading import Catchup, Caught, Loader, Slot
from .._native import DecisionProgress, Seen
from .._states import News
from .._store import Moment, Page
from .client import Read, Request
from .store import ServerStore

# The refusals that can concern only some states of a request.
STALE = StalePosition, MissingEvents, Corrupt


def read_after(slot: Slot, cursor: str | int) -> Read:
    return Read(slot.query, cursor, start=slot.entry.start.after, positions=True)


def moment_of(page: Page) -> Moment:
    assert page.cursor
    return Moment(epoch=None, opening=None, end=page.end, position=page.position, cursor=page.cursor, seen=page.seen)


def seen_of(state: Slot | Catchup) -> Seen | None:
    return state.moment.seen if state.moment else None


class ServerLoader(Loader):
    def __init__(
        self, store: ServerStore, slots: Sequence[Slot], caught: Caught, since: float, is_fresh: bool, may_guess: bool
    ) -> None:
        super().__init__(slots, caught)
        self._store = store
        self._since = since
        self._is_fresh = is_fresh
        self._may_guess = may_guess
        self._progress: defaultdict[Catchup, DecisionProgress] = defaultdict(DecisionProgress)
        self._news: dict[Slot, News] = {}

    def _check_wait(self) -> None:
        super()._check_wait()
        self._store.client.check_timeout(time.monotonic() - self._since)

    def _take_original(self, slot: Slot) -> Catchup:
        original = super()._take_original(slot)
        # The news leave the cache first. If a fold fails on them, the next load asks the server.
        news = slot.entry.news
        slot.entry.news = None
        if news and news.after == _cursor_of(original):
            self._news[slot] = news
        return original

    def _take_spare(self, slot: Slot, original: Catchup) -> Catchup | None:
        """The server checks only one cursor of a state, so a spare value must be able to share it."""
        usable = [_cursor_of(original)]
        if news := self._news.get(slot):
            usable.append(news.moment.cursor)
        spare = self._take(slot, slot.entry.spare)
        if spare and _cursor_of(spare) not in usable:
            self._taken.remove(spare)
            return None
        return spare

    def _catch_up(self) -> None:
        if self._store.has_lost_time(self._since):
            # Only a fresh read shows that a node can append again.
            self._may_guess = False
            self._is_fresh = True
        has_more = self._fold_news()
        can_guess = not has_more and self._may_guess and self._are_aligned()
        is_behind = not can_guess
        while is_behind:
            working = self._working()
            if not working:
                return
            try:
                is_behind = self._read(working)
            except STALE:
                # Such a refusal must fail only the states that it concerns.
                for catchup in working:
                    self._read_alone(catchup)

    def _working(self) -> list[Catchup]:
        return [catchup for catchup in self._taken if not catchup.slot.has_failed]

    def _are_aligned(self) -> bool:
        return DecisionProgress.are_aligned([seen_of(catchup) for catchup in self._working()])

    def _fold_news(self) -> bool:
        """Folds the pages that the last attempt has got. Returns whether one of them has ended early."""
        has_more = False
        for catchup in self._working():
            news = self._news.get(catchup.slot)
            if news and news.after == _cursor_of(catchup):
                self._fold(catchup, news.page, news.moment)
                has_more |= news.page.has_more
        return has_more

    def _read(self, catchups: list[Catchup]) -> bool:
        """Folds the next page of each value. Returns whether one of them has ended early."""
        wanted = [self._next_read(catchup) for catchup in catchups]
        reads = list(dict.fromkeys(wanted))
        answer = self._store.send(Request(reads, is_fresh=self._is_fresh), self._since)
        pages = dict(zip(reads, answer.pages))
        for catchup, read in zip(catchups, wanted):
            page = pages[read]
            self._fold(catchup, page, moment_of(page))
        return any(page.has_more for page in answer.pages)

    def _next_read(self, catchup: Catchup) -> Read:
        start = catchup.slot.entry.start
        return read_after(catchup.slot, _cursor_of(catchup) or start.position or start.after)

    def _read_alone(self, catchup: Catchup) -> None:
        """After a refusal, the core decides whether the value starts again."""
        try:
            self._read([catchup])
        except STALE as error:
            progress = self._progress[catchup]
            discards = progress.discards_states(type(error).__name__, are_cold=not catchup.moment)
            if discards and not progress.is_defeated:
                catchup.restart()
            elif isinstance(error, self._caught):
                catchup.slot.fail(error)
            else:
                raise


def _cursor_of(catchup: Catchup) -> str | None:
    return catchup.moment.cursor if catchup.moment else None
