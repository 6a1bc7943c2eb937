"""Keeps a read model up to date, and lets its readers wait for it. `core/src/store/model.rs` has the rules.

Both functions are coroutines for threads too, as `_waits.py` explains.
"""

from __future__ import annotations

import inspect
import logging
import time
from collections.abc import Callable
from functools import partial

from . import _arguments as check
from ._errors import Error, kind_of
from ._native import ModelRun
from ._reading import Feed, Selection
from ._store import Cursor, Scope, Store
from ._values import Query, StoredEvent
from ._waits import InThread, Waits

WAIT = ModelRun.WAIT_MS / 1000


async def run_model(
    store: Store, query: Query, saved: Callable[[], object], apply: Callable[..., object], waits: Waits
) -> None:
    check.instance("query", query, Query)
    check.function("saved", saved)
    check.function("apply", apply)
    run = ModelRun()
    # All feeds share a cursor, so that the owner or the server keeps watching their query.
    cursor = Cursor(store, Scope(query._items))
    feed = None
    while not store.is_closed:
        position = await _position(saved, waits)
        if run.note_saved(position) or not feed:
            cursor.scope = Scope(query._items, *check.start(position or 0))
            feed = Feed(cursor, WAIT)
        try:
            events = await _next_batch(feed, waits)
        except Error as error:
            feed = None
            await _outlast(run, error, waits)
            continue
        # A close can end a feed anywhere.
        if not store.is_closed and run.offers(feed.position):
            await _result("apply", apply(events, position, feed.position), waits)


async def wait_for_model(store: Store, query: Query, saved: Callable[[], object], timeout: float, waits: Waits) -> bool:
    check.instance("query", query, Query)
    check.function("saved", saved)
    timeout_ms = round(check.seconds("timeout", timeout) * 1000)
    began_ms = _now_ms()
    position = await _position(saved, waits)
    # The store checks this position. Its number alone could be from before a restore.
    select = partial(Selection, store, query, position or 0, before=None, limit=1, backwards=True)
    newest = await waits.call(store, lambda: list(select()), lambda: False)
    while newest and newest[0].seq > check.start(position or 0)[0]:
        pause_ms = ModelRun.reader_pause_ms(_now_ms() - began_ms, timeout_ms)
        if pause_ms is None:
            return False
        await waits.sleep(pause_ms / 1000)
        store.check_open()
        position = await _position(saved, waits)
    return True


async def _next_batch(feed: Feed, waits: Waits) -> list[StoredEvent]:
    """Waits for an event, and adds those that the feed has read with it, up to the end of an atomic batch."""
    events = []
    while event := next(feed, None) if isinstance(waits, InThread) else await anext(feed, None):
        events.append(event)
        if not feed._steps and not event.continues_batch:
            break
    return events


async def _outlast(run: ModelRun, error: Error, waits: Waits) -> None:
    """Pauses after a failure that may pass, and raises any other."""
    if not run.outlasts(kind_of(error), _now_ms()):
        raise error
    if warning := run.warning(str(error), _now_ms()):
        logging.getLogger("strandline").warning("%s", warning)
    await waits.sleep(WAIT)


async def _position(saved: Callable[[], object], waits: Waits) -> str:
    return check.text("the result of saved", await _result("saved", saved(), waits))


async def _result(name: str, returned: object, waits: Waits) -> object:
    if not inspect.isawaitable(returned):
        return returned
    if not isinstance(waits, InThread):
        return await returned
    if inspect.iscoroutine(returned):
        returned.close()
    raise TypeError(f"{name} is async, so this call cannot wait for it; use the call that ends in _async")


def _now_ms() -> int:
    return time.monotonic_ns() // 1_000_000
