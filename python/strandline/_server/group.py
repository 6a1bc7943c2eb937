"""The steps of a group on a server. Rules run on cached states, and one request checks these states and appends.

The calls of a group have different deadlines, and no call can leave an append early. So a group that has waited
during a silence reads first. If that read times out, only the oldest calls fail, and nothing is stored. After an
answer, all calls have their whole timeout for the append.
"""

from __future__ import annotations

import time
from collections.abc import Iterator, Sequence

from .._errors import Error, Unavailable, Unconfirmed
from .._group import Answer as RuleAnswer
from .._group import Call, Group
from .._loading import Caught, Slot
from .._native import DecisionProgress
from .._notices import SLICE
from .._states import Folded, News
from .._store import Draft, Moment
from .client import Answer
from .loading import STALE, ServerLoader, moment_of, read_after, seen_of
from .store import ServerStore, ServerTurn, end_own_turn

# A cached state keeps the events of its last append for the next load, unless they have more bytes than this.
NEWS_BYTES_MAX = 4096


class ServerGroup(Group[ServerStore]):
    turn: ServerTurn

    def __init__(self, calls: Sequence[Call], caught: Caught, store: ServerStore, kept: int | None) -> None:
        super().__init__(calls, caught, ServerTurn(store, kept))
        self._has_kept_turn = kept is not None
        self._store = store
        self._may_guess = True
        for call in calls:
            if call.must_read:
                self._may_guess = False
                call.must_read = False

    def give_up(self, error: Exception) -> None:
        if isinstance(error, Unavailable):
            # The request had only the time that was left for the oldest call.
            self._fail_calls_before(self.since + SLICE, error)
            self._fail_overdue_calls(error)
        else:
            super().give_up(error)

    def _fail(self, error: Exception) -> None:
        super()._fail(error)
        if isinstance(error, (Unavailable, Unconfirmed)):
            self._fail_overdue_calls(self._store.client.timed_out())

    def _fail_overdue_calls(self, error: Unavailable) -> None:
        """After a failed request, only a call that has time left gets another attempt."""
        self._fail_calls_before(time.monotonic() - self._handle().timeout + SLICE, error)

    def _fail_calls_before(self, limit: float, error: Unavailable) -> None:
        for call in self.calls:
            if call.outcome is None and call.since < limit:
                call.outcome = error

    def _accept_guess(self, cached: list[Folded]) -> bool:
        if not self._may_guess or self._store.has_lost_time(self.since):
            return False
        if any(slot.entry.news for slot in self._slots):
            return False
        return DecisionProgress.are_aligned([folded.moment.seen for folded in cached])

    def _load(self) -> bool:
        if self.guess():
            return True
        is_fresh = any(call.has_refused for call in self.calls)
        loader = ServerLoader(self._handle(), self._slots, self._caught, self.since, is_fresh, self._may_guess)
        try:
            loader.load()
        except ValueError:
            if len(self.calls) == 1:
                raise
            # The limits of a request must fail no small call.
            for call in self.calls:
                call.is_alone = True
            return True
        self._moment = next(iter(self._loaded().values()), None)
        return True

    def _loaded(self) -> dict[Slot, Moment]:
        return {slot: slot.moment for slot in self._slots if slot.moment and not slot.has_failed}

    def answer(self, call: Call) -> RuleAnswer:
        if not self._has_kept_turn:
            return super().answer(call)
        token = end_own_turn.set(lambda: self.turn.leave(self._handle()))
        try:
            return super().answer(call)
        finally:
            end_own_turn.reset(token)

    def _is_fresh_for(self, call: Call) -> bool:
        return call.progress.are_fresh([seen_of(slot) for slot in self._slots_of[call]])

    def _end_without_events(self) -> None:
        """Reads the states again if an answer depends on them. That request also ends the turn."""
        is_needed = any(call.outcome is None and not self._is_fresh_for(call) for call in self.calls)
        if not is_needed or not self._moment:
            super()._end_without_events()
            return
        for call in self._pending:
            call.has_refused = True
        try:
            answer = self._send(drafts=None)
        except ValueError as error:
            self._fail(error)
            return
        except Error as error:
            self.give_up(error)
            return
        if not answer:
            return
        self._leave_news(answer)
        has_news = any(page.rows or page.has_more for page in answer.pages)
        if not has_news:
            self._end("current")

    def _append(self, moment: Moment) -> bool:
        answer = self._send(self._drafts)
        if not answer:
            return False

        if answer.stored is None:
            self._leave_news(answer)
            self._count_conflict(answer.is_fresh)
            if any(call.outcome is None for call in self._pending):
                self.kept_turn = self.turn.hand_over()
            self.turn.leave(self._handle())
            return False

        numbers = range(answer.stored, answer.stored + len(self._drafts))
        self._end(answer.stored)
        for slot, news in self._news_in(answer):
            self._cache(slot, news, numbers)
        return True

    def _send(self, drafts: Sequence[Draft] | None) -> Answer | None:
        """Returns `None` after a refusal that another attempt can avoid."""
        reads = [read_after(slot, moment.cursor) for slot, moment in self._loaded().items()]
        try:
            return self.turn.send(self._handle(), reads, drafts)
        except STALE as error:
            self._count_conflict(cause=error)
            # The next attempt reads first, to find out which cached state the server has rejected.
            for call in self.calls:
                call.must_read = True
        return None

    def _cache(self, slot: Slot, news: News, numbers: range) -> None:
        """Lets the next decision on a state begin without a request."""
        rows = news.page.rows
        # Another writer may have appended before the server read this page.
        has_later_events = news.page.has_more or (rows and rows.seq(-1) > numbers[-1])
        # An erasure can come between an append and its retry. The value then has data that the events have lost.
        has_erased_events = rows.has_erased()
        if not has_later_events and not has_erased_events and slot not in self._spoiled:
            slot.keep(news.moment)
            if slot.is_immutable:
                return
        if rows.bytes() <= NEWS_BYTES_MAX:
            slot.entry.news = news

    def _news_in(self, answer: Answer) -> Iterator[tuple[Slot, News]]:
        for (slot, earlier), page in zip(self._loaded().items(), answer.pages):
            yield slot, News(earlier.cursor, page, moment_of(page))

    def _leave_news(self, answer: Answer) -> None:
        for slot, news in self._news_in(answer):
            slot.entry.news = news
