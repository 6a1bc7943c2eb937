"""Appends whose owner ends before the guest has its answer."""

import resource
import socket

import pytest
from test_processes import kill

import strandline
from strandline import Condition, Event, Query, _directory, _native
from strandline._connection import RECEIPT, Connection

EVENT = Event("sold", "/shop", tags=["b", "a", "b"])


@pytest.fixture
def interrupted(path, spawn, monkeypatch):
    """Returns a guest, its owner, and steps that replace the guest's next answer. The last one kills the owner."""
    owner, receive = spawn(), Connection._receive
    steps = [lambda: kill(owner)]

    def lose(*arguments):
        if (message := receive(*arguments)).startswith(RECEIPT):
            return message
        monkeypatch.undo()
        for step in steps:
            step()
        return receive(*arguments)

    with strandline.open(path, timeout=600) as journal:
        journal.append(EVENT)
        monkeypatch.setattr(Connection, "_receive", lose)
        yield journal, owner, steps


@pytest.mark.parametrize("condition", [None, Condition(Query(), 1)])
def test_a_stored_append_is_neither_repeated_nor_a_conflict(interrupted, condition):
    journal, _, _ = interrupted
    assert journal.append([EVENT] * 1500, condition) == range(2, 1502)
    assert len(journal.select()) == 1501


def test_a_refused_append_is_refused_again(interrupted):
    with pytest.raises(strandline.Conflict):
        interrupted[0].append(EVENT, Condition(Query()))


@pytest.mark.parametrize("others", [0, 1])
def test_an_append_that_was_rolled_back_is_repeated_even_if_an_equal_one_has_its_number(interrupted, others):
    journal, owner, steps = interrupted
    resource.prlimit(owner.pid, resource.RLIMIT_FSIZE, (1, -1))
    steps[:0] = [
        lambda: resource.prlimit(owner.pid, resource.RLIMIT_FSIZE, (-1, -1)),
        lambda: journal.append(EVENT),
    ] * others
    assert journal.append(EVENT)[0] == len(journal.select()) == 2 + others


@pytest.mark.parametrize("cause", ["clock was set back", "does not share", "trimmed"])
def test_any_doubt_is_unconfirmed(interrupted, monkeypatch, spawn, command, path, cause):
    journal, _, steps = interrupted
    if cause == "trimmed":
        steps.append(lambda: command("compact", path, "--through", "2"))
    elif cause == "does not share":
        steps += [lambda: spawn(options="shared=False"), lambda: setattr(journal._store, "timeout", 1)]
    else:
        monkeypatch.setattr(_directory.store, "clock_offset", lambda: _native.clock_offset() + 2000)
    with pytest.raises(strandline.Unconfirmed, match=cause):
        journal.append(EVENT)


def test_a_broken_pipe_of_a_signal_handler_repeats_no_append(path, spawn, monkeypatch):
    def send(connection, *arguments):
        monkeypatch.undo()
        connection.send(*arguments)
        raise BrokenPipeError

    spawn()
    with strandline.open(path) as journal:
        monkeypatch.setattr(socket.socket, "send", send)
        with pytest.raises(BrokenPipeError):
            journal.append(EVENT)
