"""The handle of a journal."""

from __future__ import annotations

import contextlib
import inspect
import math
import os
from collections.abc import Awaitable, Callable, Iterable, Sequence
from functools import partial
from typing import Any, Literal, NoReturn, TypeVar, final

from . import _arguments as check
from ._directory.link import Settings
from ._directory.read_only import ReadOnlyStore
from ._directory.store import DirectoryStore
from ._errors import Conflict
from ._gathering import TaskLine, ThreadLine
from ._group import Call
from ._loading import Slot
from ._model import run_model, wait_for_model
from ._named import NamedFollower, SetAside
from ._native import PATIENCE_MS, FollowerSettings, check_store_id
from ._once import Once, reading_back
from ._places import load_fresh, turn_of
from ._reading import Feed, Selection
from ._server import addresses
from ._server.store import ServerStore
from ._states import State
from ._store import Cursor, Draft, Scope, Store
from ._turns import Turn
from ._values import ANY_TAGS, Condition, Event, Query, StoredEvent, Texts, drafts_in
from ._waits import InTask, InThread, finish

S = TypeVar("S")

Events = Event | Iterable[Event]

NAME = "event-journal"
TIMEOUT = 10.0
# It outlasts an election among the NATS servers of a cluster.
SERVER_TIMEOUT = 60.0
PATIENCE = PATIENCE_MS / 1000


def open(
    path: str | os.PathLike[str],
    *,
    name: str = NAME,
    shared: bool = True,
    timeout: float | None = None,
    token: str | None = None,
    read_only: bool = False,
    verify: Literal["all", "tail", "quick"] | None = None,
    index_cache_bytes: int | None = None,
    store_id: str | None = None,
    ca_file: str | os.PathLike[str] | None = None,
) -> Journal:
    """Opens the journal in a directory, on a server, or on a cluster. Threads, tasks and forks can share the result.

    **A directory** and its journal `name` are created if they are missing, but its parent has to exist. In a directory
    that has other journals, the first append creates it. On Unix, other Python processes can use it too, unless
    `shared` is false. A call waits up to `timeout` seconds, which is 10 by default, for the one that owns it.

    **A server** has an address such as `http://host:7878`, `https://host` or `unix:PATH`. For a cluster, separate the
    addresses of its nodes by commas. Opening sends nothing. Each call sends the `token`, and gives up if no server
    answers for `timeout` seconds, which is 60 by default. With `ca_file`, the handle trusts only the certificate
    authorities in that PEM file.

    A handle keeps to the first store that answers. With `store_id`, which `strandline stat` prints, it accepts only
    that store. Any other raises `Refused`: a directory at once, and a server at each call.

    With `read_only`, appends and decisions raise `Refused`. A directory is then read without a lock, beside any writer,
    and no file is created.

    `verify` chooses the events that opening a directory verifies: "all", those of the newest segment with "tail", or as
    few as possible with "quick", the default. A writer that stays open verifies all events in the background,
    and logs an error if they are corrupt. With
    "quick", the owner keeps up to `index_cache_bytes` of each journal's index and events in memory. The first handle of
    the owner sets both for all other writers.
    """
    if not isinstance(path, (str, os.PathLike)):
        raise check.wrong("path", "a Path, or a str with a path or with addresses and commas", path)
    name = check.text("name", name)
    shared = check.instance("shared", shared, bool)
    is_server = isinstance(path, str) and check.is_address(path)
    if timeout is None:
        timeout = SERVER_TIMEOUT if is_server else TIMEOUT
    seconds = check.seconds("timeout", timeout)
    token = None if token is None else check.text("token", token)
    store_id = None if store_id is None else check.text("store_id", store_id)
    ca_file = None if ca_file is None else check.file("ca_file", ca_file)
    read_only = check.instance("read_only", read_only, bool)
    if verify is None:
        verify = "quick"
    cache_bytes = None if index_cache_bytes is None else check.number("index_cache_bytes", index_cache_bytes)
    settings = Settings(check.verify(verify), cache_bytes)

    if not is_server:
        directory = check.directory(os.fsdecode(path), "to connect to a server, pass its address as a str")
        if (token or ca_file) and isinstance(path, str):
            check.refuse_host(path)
        if store_id is not None:
            check_store_id(directory, name, store_id)
        if read_only:
            return Journal(ReadOnlyStore(directory, name, verify, seconds))
        return Journal(DirectoryStore(directory, name, shared, seconds, settings))

    if name != NAME:
        raise ValueError("name needs a directory, because a server has only one journal; tell events apart by tags")
    if not shared:
        raise ValueError("shared=False needs a directory, because a server accepts every client; leave it out")
    nodes = addresses.parse(str(path), token, ca_file)
    store = ServerStore(nodes, seconds, store_id)
    store.is_read_only = read_only
    return Journal(store)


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
        self._store.check_writable()
        return self._append(drafts_in("events", events), condition)

    def select(
        self,
        query: Query | None = None,
        *,
        source: Texts | None = None,
        type: Texts | None = None,
        tags: Texts = ANY_TAGS,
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
        self._store.warn_if_absent()
        query = _query(query, source, type, tags)
        return Selection(self._store, query, after, before, limit, backwards)

    def decide(self, query: Query, rule: Callable[[Selection], Events], *, after: int | str = 0) -> range:
        """Calls `rule` with the events that match `query`, appends those that it returns, and returns their numbers.

        If a matching event has arrived meanwhile, the rule is called again, so it should have no other effects. It can
        return `[]`, or refuse with an exception. With `after`, it gets only the events that a saved state lacks.
        """
        history = self._load(query, rule, after)
        turn = turn_of(self._store)
        try:
            while drafts := drafts_in("the result of rule", rule(history)):
                with contextlib.suppress(Conflict):
                    return turn.take(partial(self._append_decided, turn, drafts, history))
                history = turn.take(partial(self._reload, turn, history))
            return range(0)
        finally:
            turn.leave(self._store)

    def decide_on(self, states: State[Any] | Sequence[State[Any]], rule: Callable[..., Events]) -> range:
        """Calls `rule` with the value of each state, appends the events that it returns, and returns their numbers.

        The rule can return `[]`, or refuse with an exception. It can run more than once, so it should have no other
        effects. Calls on the same entity share syncs. Raises `Conflict` if plain appends keep changing a state.
        """
        self._store.check_writable()
        return ThreadLine.decide_on(Call(self._store, states, rule))

    def decide_once(
        self,
        id: str,
        content: bytes | str,
        states: State[Any] | Sequence[State[Any]],
        rule: Callable[..., Events],
        *,
        after: int | str = 0,
    ) -> list[StoredEvent]:
        """Works like `decide_on`, but stores events at most once for the id of a request, and returns them.

        A retry gets the same events, without a call of the rule. `content` is what the client has sent, without
        generated ids or times. Other content under a used id raises `ReusedRequestId`. If the rule raises an exception
        or returns no events, the id stays unused.

        Each event gets the tag `request:ID`, and a tag with a digest of the content. On a trimmed store, pass a
        position as `after`. Only the requests after it are then recognised.
        """
        once = Once(id, content, states, rule, after)
        stored = self.decide_on(once.states, once.rule)
        with reading_back(stored):
            return once.answer(self._store, stored)

    def read_state(self, state: State[S]) -> tuple[S, str]:
        """Returns the current value of a state, and its position. You can save both, and pass them to `start_from`."""
        self._store.warn_if_absent()
        check.instance("state", state, State)
        slot = Slot(state, state._entry(self._store), is_for_decision=False)
        position = load_fresh(self._store, slot)
        return slot.copy(), position

    def follow(
        self,
        query: Query | None = None,
        *,
        source: Texts | None = None,
        type: Texts | None = None,
        tags: Texts = ANY_TAGS,
        after: int | str = 0,
        timeout: float | None = None,
    ) -> Feed:
        """Returns an iterator, also for `async for`, over the events that `select` would find and all later ones.

        With a `timeout`, the loop ends when no event has come for that many seconds.
        """
        self._store.check_open()
        self._store.warn_if_absent()
        query = _query(query, source, type, tags)
        scope = Scope(query._items, *check.start(after))
        cursor = Cursor(self._store, scope)
        seconds = math.inf if timeout is None else check.seconds("timeout", timeout)
        return Feed(cursor, seconds)

    def run_read_model(
        self, query: Query, saved: Callable[[], str], apply: Callable[[list[StoredEvent], str, str], object]
    ) -> None:
        """Keeps a read model up to date until the journal is closed. Any number of instances can share its database.

        `saved()` reads the model's position from the database. That of a new model is "". In one transaction,
        `apply(events, old, new)` checks that the saved position is still `old`, applies the events, and saves `new`. If
        the check fails, it changes nothing. The events never end inside an atomic batch, and can be none.

        The call outlasts the same outages as a named follower. It raises any other error, such as `StalePosition`, and
        every exception of the two functions.
        """
        finish(run_model(self._store, query, saved, apply, InThread()))

    def wait_for_read_model(self, query: Query, saved: Callable[[], str], timeout: float) -> bool:
        """Waits until a read model has all matches that were stored before this call, whichever instance applies them.

        Returns false after `timeout` seconds. The call first reads once from the store, under the timeout of `open`.
        """
        return finish(wait_for_model(self._store, query, saved, timeout, InThread()))

    def named_follower(
        self,
        name: str,
        query: Query | None = None,
        *,
        source: Texts | None = None,
        type: Texts | None = None,
        tags: Texts = ANY_TAGS,
        after: int | str = 0,
        patience: float = PATIENCE,
        checkpoint_every: int | None = None,
        delay: float = 0,
        attempts: int | None = None,
        set_aside: SetAside | None = None,
    ) -> NamedFollower:
        """Returns a follower that keeps its position in this journal, under a name of letters, digits and `._-`.

        `after` applies only to a new name. `patience` is the number of seconds for which an event may be pending before
        another instance takes over. Choose more than the longest run of the handler.

        By default, a checkpoint covers only whole atomic batches, so a crash repeats the effects for a whole batch. With
        `checkpoint_every`, it covers at most that many matches. Choose 1 for effects such as mail. A higher number is
        faster, but the handler then does not yet see its latest returned events in the journal.

        With a `delay` in seconds, the handler gets each event no earlier than that long after the event's time. The delay
        is stored like the query, so an instance with another delay is refused. `checkpoint_every` is then 1 by default.

        When the handler has failed `attempts` times on an event, `set_aside(event, error)` returns the events to store in
        place of the handler's, and the follower continues. Without these two arguments, no event is ever skipped.
        """
        self._store.check_open()
        self._store.warn_if_absent()
        name = check.text("name", name)
        query = _query(query, source, type, tags)
        scope = Scope(query._items, *check.start(after))
        patience = check.seconds("patience", patience)
        if checkpoint_every is not None:
            checkpoint_every = check.number("checkpoint_every", checkpoint_every, least=1)
        delay = check.seconds("delay", delay)
        if (attempts is None) != (set_aside is None):
            raise TypeError("attempts and set_aside work only together; pass both, or neither to retry for ever")
        if attempts is not None:
            attempts = check.number("attempts", attempts, least=1)
            check.function("set_aside", set_aside)
        settings = FollowerSettings(
            name, scope, round(patience * 1000), checkpoint_every, round(delay * 1000), attempts
        )
        return NamedFollower(self._store, name, settings, set_aside)

    async def append_async(self, events: Events, condition: Condition | None = None) -> range:
        """Works like `append` without blocking the loop. If the task is cancelled, the events may still be stored."""
        self._store.check_writable()
        return await self._store.in_thread(partial(self._append, drafts_in("events", events), condition))

    async def decide_async(
        self, query: Query, rule: Callable[[Selection], Events | Awaitable[Events]], *, after: int | str = 0
    ) -> range:
        """Works like `decide` without blocking the loop. The rule runs in the task, and can be `async`."""
        history = await self._store.in_thread(lambda: self._load(query, rule, after))
        turn = turn_of(self._store)
        try:
            while True:
                result = rule(history)
                if inspect.isawaitable(result):
                    result = await result
                drafts = drafts_in("the result of rule", result)
                if not drafts:
                    return range(0)
                with contextlib.suppress(Conflict):
                    return await turn.take_async(partial(self._append_decided, turn, drafts, history))
                history = await turn.take_async(partial(self._reload, turn, history))
        finally:
            await turn.leave_async(self._store)

    async def decide_on_async(self, states: State[Any] | Sequence[State[Any]], rule: Callable[..., Events]) -> range:
        """Works like `decide_on` without blocking the loop. The rule runs in the loop, and cannot be `async`."""
        self._store.check_writable()
        return await TaskLine.decide_on(Call(self._store, states, rule))

    async def decide_once_async(
        self,
        id: str,
        content: bytes | str,
        states: State[Any] | Sequence[State[Any]],
        rule: Callable[..., Events],
        *,
        after: int | str = 0,
    ) -> list[StoredEvent]:
        """Works like `decide_once` without blocking the loop. The rule runs in the loop, and cannot be `async`."""
        once = Once(id, content, states, rule, after)
        stored = await self.decide_on_async(once.states, once.rule)
        with reading_back(stored):
            return await self._store.in_thread(partial(once.answer, self._store, stored))

    async def run_read_model_async(
        self,
        query: Query,
        saved: Callable[[], str | Awaitable[str]],
        apply: Callable[[list[StoredEvent], str, str], object],
    ) -> None:
        """Works like `run_read_model` without blocking the loop. Both functions run in the task, and can be `async`."""
        await run_model(self._store, query, saved, apply, InTask())

    async def wait_for_read_model_async(
        self, query: Query, saved: Callable[[], str | Awaitable[str]], timeout: float
    ) -> bool:
        """Works like `wait_for_read_model` without blocking the loop. `saved` can be `async`."""
        return await wait_for_model(self._store, query, saved, timeout, InTask())

    async def read_state_async(self, state: State[S]) -> tuple[S, str]:
        """Works like `read_state` without blocking the loop."""
        return await self._store.in_thread(lambda: self.read_state(state))

    def close(self) -> None:
        """Ends the followers of this handle. The last handle of a process releases a directory."""
        self._store.close()

    def __enter__(self) -> Journal:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def __reduce__(self) -> NoReturn:
        raise TypeError("a Journal cannot be pickled or copied; pass its path or address, and open it again")

    def __repr__(self) -> str:
        return f"<strandline.Journal {self._store}>"

    def _append(self, drafts: list[Draft], condition: Condition | None) -> range:
        if condition is None:
            return self._store.append(drafts, None)
        check.instance("condition", condition, Condition)
        scope = Scope(condition.query._items, *check.start(condition.after))
        return self._store.append(drafts, scope)

    def _load(self, query: Query, rule: object, after: int | str) -> Selection:
        """Reads all events, so that a rule that stops early cannot miss a loss."""
        check.instance("query", query, Query)
        check.function("rule", rule)
        self._store.check_writable()
        self._store.check_current()
        history = Selection(self._store, query, after, before=None, limit=None, backwards=False)
        history._load()
        return history

    def _reload(self, turn: Turn[Any], history: Selection) -> Selection | None:
        if not turn.ask(self._store, history._scope.query):
            return None
        return history._extended()

    def _append_decided(self, turn: Turn[Any], drafts: list[Draft], history: Selection) -> range | None:
        condition = Scope(history._query._items, *check.start(history._end))
        return turn.append(self._store, drafts, condition)


def _query(query: Query | None, source: Texts | None, type: Texts | None, tags: Texts) -> Query:
    if query is None:
        return Query(source=source, type=type, tags=tags)
    if source is not None or type is not None or tags is not ANY_TAGS:
        raise TypeError("query excludes source, type and tags; put them into the Query")
    return check.instance("query", query, Query)
