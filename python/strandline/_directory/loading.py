"""Brings cached states to one moment of a directory."""

from __future__ import annotations

from collections.abc import Sequence

from .._errors import Corrupt, ErasedMeanwhile, MissingEvents, StalePosition
from .._loading import Catchup, Caught, Loader, Slot
from .._native import Matcher
from .._store import NOTHING, Moment, Scope
from .store import LocalStore


def load(store: LocalStore, slots: Sequence[Slot], moment: Moment, caught: Caught = ()) -> Moment:
    """Brings all states to this moment or a later one, and returns it. A slot that fails gets its error."""
    loader = _DirectoryLoader(store, slots, moment, caught)
    loader.load()
    return loader.moment


class _DirectoryLoader(Loader):
    def __init__(self, store: LocalStore, slots: Sequence[Slot], moment: Moment, caught: Caught) -> None:
        super().__init__(slots, caught)
        self.moment = moment
        self._store = store

    def _still_holds(self, slot: Slot, earlier: Moment) -> bool:
        """Whether the journal still has all events of a state from before it was opened again, as after a fork."""
        if earlier.opening == self.moment.opening:
            return True
        if earlier.erasure != self.moment.erasure:
            return False
        # Once the process has closed the directory, other tools may have replaced the files, which nothing detects.
        if earlier.epoch is not self.moment.epoch:
            return False
        try:
            self._store.page(Scope(NOTHING, slot.entry.start.after, earlier.position), 1)
        except (MissingEvents, StalePosition):
            return False
        return True

    def _catch_up(self) -> None:
        # Another caller may have folded later events, which cannot be taken out again.
        if any(catchup.moment and catchup.moment.end > self.moment.end for catchup in self._taken):
            self._renew_moment()
        while True:
            try:
                self._read_all()
                return
            except ErasedMeanwhile:
                self._renew_moment()

    def _renew_moment(self) -> None:
        """Moves to the end of the journal. After an erasure, all values start again."""
        earlier = self.moment
        self.moment = self._store.now()
        if earlier.erasure != self.moment.erasure:
            for catchup in self._taken:
                catchup.restart()

    def _read_all(self) -> None:
        """Values that start at the same event share their reads."""
        starts: dict[tuple[int, str | None], list[Catchup]] = {}
        for catchup in self._taken:
            if catchup.moment and catchup.moment.end == self.moment.end:
                catchup.moment = self.moment
            else:
                starts.setdefault(catchup.start(), []).append(catchup)
        for together in starts.values():
            self._read(together)

    def _read(self, together: list[Catchup]) -> None:
        try:
            self._fold_pages(together)
        except ErasedMeanwhile:
            raise
        except self._caught as error:
            for catchup in together:
                if catchup.slot.has_failed:
                    continue
                # A corrupt event must fail only the states that it matches.
                if isinstance(error, Corrupt) and len(together) > 1:
                    self._read([catchup])
                else:
                    catchup.slot.fail(error)

    def _fold_pages(self, together: list[Catchup]) -> None:
        queries = [catchup.slot.query for catchup in together]
        matcher = Matcher(queries) if len(together) > 1 else None
        items = [item for query in queries for item in query]
        after, position = together[0].start()
        scope = Scope(items, after, position)

        while not all(catchup.slot.has_failed for catchup in together):
            page = self._store.batches(scope, self.moment.end + 1, erasure=self.moment.erasure)
            reached = self.moment
            if page.has_more:
                last = page.rows.seq(-1)
                reached = reached._replace(end=last, position=page.position_of(last))
            parts = [page._replace(rows=rows) for rows in matcher.divide(page.rows)] if matcher else [page]
            for catchup, part in zip(together, parts):
                self._fold(catchup, part, reached)
            if not page.has_more:
                return
            scope = Scope(scope.query, reached.end, reached.position)
