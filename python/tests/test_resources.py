"""What handles and followers cost, and what they leave in a directory. Needs Linux."""

import asyncio
import contextlib
import os
import resource
import socket
import threading
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

import strandline
from strandline import Event, Query, _notices

pytestmark = pytest.mark.directory

EVENT = Event("sold", "/shop")


def open_files(process):
    for link in Path(f"/proc/{process}/fd").iterdir():
        with contextlib.suppress(OSError):
            yield os.readlink(link)


def test_waiting_followers_use_no_executor_and_are_woken_by_an_append(journal, path, monkeypatch):
    monkeypatch.setattr(_notices, "RENEWAL", 10**6)

    async def run():
        asyncio.get_running_loop().set_default_executor(ThreadPoolExecutor(1))
        handles = [stack.enter_context(strandline.open(path, name=f"j{n % 5}")) for n in range(50)]
        waits = asyncio.gather(*(anext(handle.follow()) for handle in handles))
        while not journal._store.link.notices._owner:
            await asyncio.sleep(0.01)
        await asyncio.sleep(0.2)
        assert threading.active_count() <= threads + 2
        for handle in handles[:5]:
            await handle.append_async(EVENT)
        assert [event.seq for event in await waits] == [1] * 50

    threads = threading.active_count()
    with contextlib.ExitStack() as stack:
        asyncio.run(run())


def test_idle_connections_and_journals_leave_the_owner_its_files(path, spawn):
    owner = spawn()
    resource.prlimit(owner.pid, resource.RLIMIT_NOFILE, (64, 64))
    with contextlib.ExitStack() as stack, contextlib.chdir(path):
        for _ in range(70):
            stack.enter_context(socket.socket(socket.AF_UNIX)).connect("python.sock")
        journals = [stack.enter_context(strandline.open(path, name=f"j{n}", timeout=120)) for n in range(40)]
        assert [journal.append(EVENT)[0] for journal in journals * 2] == [1] * 40 + [2] * 40
        assert len(list(open_files(owner.pid))) < 50


def test_the_last_handle_closes_the_files_of_its_journal(path, spawn):
    owner = spawn()
    for journal in [strandline.open(path, name="tenant") for _ in range(2)]:
        journal.append(EVENT)
        assert any("/tenant" in file for file in open_files(owner.pid))
        journal.close()
    assert not any("/tenant" in file for file in open_files(owner.pid))


def test_reading_adds_no_journal_and_names_those_that_exist(journal, path, caplog):
    with strandline.open(path, name="typo") as other:
        history = other.select()
        assert not (history or list(other.follow(timeout=0)) or other.decide(Query(), lambda _: []))
        assert "but it has event-journal" in caplog.text and not list(path.glob("typo*"))
        assert other.append(EVENT, history.unchanged()) == range(1, 2)


def test_new_files_belong_to_the_user_of_the_directory(path):
    path.mkdir()
    os.chown(path, user := os.getuid() or 65534, -1)
    with strandline.open(path) as journal:
        journal.append(EVENT)
        assert {file.stat().st_uid for file in path.iterdir()} == {user}
