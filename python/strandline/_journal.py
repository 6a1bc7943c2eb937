"""The handle of a journal."""

from __future__ import annotations

import contextlib
import inspect
import math
import os
from collections.abc import Awaitable, Callable, Iterable
from typing import NoReturn, final

from . import _arguments as check
from ._errors import Conflict
from ._reading import Follower, Selection
from ._store import Cursor, Scope, Store, in_thread
from ._values import Condition, Event, Query, Texts

Events = Event | Iterable[Event]

TIMEOUT = 10.0


def open(
    path: str | os.PathLike[str], *, name: str = "event-journal", shared: bool = True, timeout: float = TIMEOUT
) -> Journal:
    """Opens the journal `name` in the directory `path`, and creates both if they are missing.

    On Unix, forked children and other Python processes can use it too, unless `shared` is false. A call waits up to `timeout`
    seconds for the one that owns it. Threads and tasks can share the result.
    """
    if not isinstance(path, (str, os.PathLike)):
        raise check.wrong("path", "str or a Path", path)
    if not (path := os.fsdecode(path)) or "\0" in path:
        raise ValueError(f"path must name a directory, not {path!r}")
    shared, timeout = check.instance("shared", shared, bool), check.seconds("timeout", timeout)
    return Journal(Store(path, check.text("name", name), shared, timeout))


@final
class Journal:
    """An open journal, from `strandline.open`."""

    def __init__(self, store: Store) -> None:
        if not isinstance(store, Store):
            raise TypeError("call strandline.open(path) to get a Journal")
        self._store = store

    def append(self, events: Events, condition: Condition | None = None) -> range:
        """Stores all events or none, and returns their numbers once they survive a power loss.

        Raises `Conflict` if the condition does not hold. After `Unconfirmed` or Ctrl-C, the events may be stored.
        """
        drafts = [(event.type, event.source, event.data, event.tags, 1) for event in _listed("events", events)]
        if condition is None:
            return self._store.append(drafts, None)
        check.instance("condition", condition, Condition)
        return self._store.append(drafts, Scope(condition.query._items, *check.start(condition.after)))

    def select(
        self,
        query: Query | None = None,
        *,
        source: Texts | None = None,
        type: Texts | None = None,
        tags: Texts = (),
        after: int | str = 0,
        before: int | None = None,
        limit: int | None = None,
        backwards: bool = False,
    ) -> Selection:
        """Returns the events that match `query`, or `Query(source=source, type=type, tags=tags)`, oldest first.

        `after` is a position or a number, and `before` a number. Neither event is included.
        """
        before = None if before is None else check.number("before", before)
        limit = None if limit is None else check.number("limit", limit)
        backwards = check.instance("backwards", backwards, bool)
        return Selection(self._store, _query(query, source, type, tags), after, before, limit, backwards)

    def decide(self, query: Query, rule: Callable[[Selection], Events], *, after: int | str = 0) -> range:
        """Calls `rule` with the events that match `query`, appends those that it returns, and returns their numbers.

        If a matching event has arrived meanwhile, the rule is called again, so it should have no other effects. It can
        return `[]`, or refuse with an exception. With `after`, it gets only the events that a saved state lacks.
        """
        while True:
            history = self._load(query, rule, after)
            events = _listed("the result of rule", rule(history))
            with contextlib.suppress(Conflict):
                return self.append(events, history.unchanged()) if events else range(0)

    def follow(
        self,
        query: Query | None = None,
        *,
        source: Texts | None = None,
        type: Texts | None = None,
        tags: Texts = (),
        after: int | str = 0,
        timeout: float | None = None,
    ) -> Follower:
        """Returns an iterator, also for `async for`, over the events that `select` would find and all later ones.

        With a `timeout`, the loop ends when no event has come for that many seconds.
        """
        self._store.check_open()
        cursor = Cursor(self._store, Scope(_query(query, source, type, tags)._items, *check.start(after)))
        return Follower(cursor, math.inf if timeout is None else check.seconds("timeout", timeout))

    async def append_async(self, events: Events, condition: Condition | None = None) -> range:
        """Works like `append` without blocking the loop. If the task is cancelled, the events may still be stored."""
        listed = _listed("events", events)
        return await in_thread(lambda: self.append(listed, condition))

    async def decide_async(
        self, query: Query, rule: Callable[[Selection], Events | Awaitable[Events]], *, after: int | str = 0
    ) -> range:
        """Works like `decide` without blocking the loop. The rule runs in the task, and can be `async`."""
        while True:
            history = await in_thread(lambda: self._load(query, rule, after))
            result = rule(history)
            events = _listed("the result of rule", await result if inspect.isawaitable(result) else result)
            with contextlib.suppress(Conflict):
                return await self.append_async(events, history.unchanged()) if events else range(0)

    def close(self) -> None:
        """Ends the followers of this handle. The last handle of a process releases the directory."""
        self._store.close()

    def __enter__(self) -> Journal:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def __reduce__(self) -> NoReturn:
        raise TypeError("a Journal cannot be pickled or copied; pass its path, and open it again")

    def __repr__(self) -> str:
        return f"<strandline.Journal {self._store.name!r} in {self._store.link.path!r}>"

    def _load(self, query: Query, rule: object, after: int | str) -> Selection:
        """Reads all events, so that a rule that stops early cannot miss a loss."""
        check.instance("query", query, Query)
        if not callable(rule):
            raise check.wrong("rule", "a function", rule)
        history = Selection(self._store, query, after, None, None, False)
        history._load()
        return history


def _listed(name: str, events: object) -> list[Event]:
    if isinstance(events, Event):
        return [events]
    if not isinstance(events, Iterable):
        raise check.wrong(name, "an Event or a list of them", events)
    return [check.instance(f"{name}[{index}]", event, Event) for index, event in enumerate(events)]


def _query(query: Query | None, source: Texts | None, type: Texts | None, tags: Texts) -> Query:
    if query is None:
        return Query(source=source, type=type, tags=tags)
    if source is not None or type is not None or tags:
        raise TypeError("query excludes source, type and tags; put them into the Query")
    return check.instance("query", query, Query)
