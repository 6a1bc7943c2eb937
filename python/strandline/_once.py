"""Decisions with the id of a request. `core/src/store/once.rs` has the rules.

The state of an id only shows whether it is used. A state that kept the events could not share an append, so a selection
reads them after the decision.
"""

from __future__ import annotations

import contextlib
from collections.abc import Callable, Iterator
from typing import Any

from . import _arguments as check
from ._errors import Error, unconfirmed
from ._group import states_in
from ._native import RequestId
from ._reading import Selection
from ._states import States
from ._store import Store
from ._values import Event, Query, StoredEvent, drafts_in

_IS_USED = States(False, lambda _is_used, _event: True, capacity=0)


class Once:
    """One call of `decide_once`. Its `states` and its `rule` are the arguments for `decide_on`."""

    def __init__(self, id: str, content: object, states: object, rule: Callable[..., object], after: int | str) -> None:
        check.function("rule", rule)
        if not isinstance(content, (bytes, str)):
            raise check.wrong("content", "bytes or str, such as the result of json.dumps", content)
        self._content = content if isinstance(content, bytes) else check.text("content", content).encode()
        self._id = RequestId(check.text("id", id))
        self._query = Query(tags=self._id.tag())
        self._rule = rule
        self._after = after
        check.start(after)
        self.states = [*states_in(states), _IS_USED.of(self._query).start_from(False, after)]

    def rule(self, *values: Any) -> list[Event]:
        *own_values, is_used = values
        if is_used:
            return []
        drafts = drafts_in("the result of rule", self._rule(*own_values))
        added = self._id.tags(self._content, [data for _, _, data, _, _ in drafts])
        events = []
        for type, source, data, tags, _ in drafts:
            missing = [tag for tag in added if tag not in tags]
            events.append(Event(type, source, data, [*tags, *missing]))
        return events

    def answer(self, store: Store, stored: range) -> list[StoredEvent]:
        """Returns the events of the request. `stored` has the numbers of those that this call has stored."""
        if stored:
            return list(Selection(store, self._query, stored.start - 1, stored.stop, limit=None, backwards=False))
        found = list(Selection(store, self._query, self._after, before=None, limit=None, backwards=False))
        events = [(event.tags, None if event.is_erased else event.data) for event in found]
        return [found[index] for index in self._id.answer(self._content, events)]


@contextlib.contextmanager
def reading_back(stored: range) -> Iterator[None]:
    """Turns an error into `Unconfirmed` if events are stored, because any other one promises that nothing is."""
    try:
        yield
    except Error as error:
        if not stored:
            raise
        raise unconfirmed(f"the events of the request cannot be read back: {error}") from error
