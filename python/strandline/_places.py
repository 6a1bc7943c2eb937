"""Chooses the steps for the place of a journal: a directory, or a server."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

from ._directory import loading as directory_loading
from ._directory.group import DirectoryGroup
from ._directory.store import DirectoryStore, DirectoryTurn, LocalStore
from ._group import Call, Group
from ._loading import Caught, Slot
from ._server.group import ServerGroup
from ._server.loading import ServerLoader
from ._server.store import ServerStore, ServerTurn
from ._server.threads import step_began
from ._store import Store
from ._turns import Turn


def group_of(calls: Sequence[Call], caught: Caught, kept_turn: int | None) -> Group[Any]:
    store = calls[0].store
    if type(store) is DirectoryStore:
        return DirectoryGroup(calls, caught, store)
    assert type(store) is ServerStore
    return ServerGroup(calls, caught, store, kept_turn)


def turn_of(store: Store) -> Turn[Any]:
    if type(store) is DirectoryStore:
        return DirectoryTurn(store)
    assert type(store) is ServerStore
    return ServerTurn(store)


def load_fresh(store: Store, slot: Slot) -> str:
    """Loads a state with all events that are acknowledged by now, and returns its position."""
    if isinstance(store, LocalStore):
        return directory_loading.load(store, [slot], store.now()).position
    assert type(store) is ServerStore
    ServerLoader(store, [slot], caught=(), since=step_began(), is_fresh=True, may_guess=False).load()
    assert slot.moment
    return slot.moment.position
