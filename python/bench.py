"""Measures the module beside SQLite, in the current directory. With an argument, runs the rows that contain it."""

from __future__ import annotations

import asyncio
import contextlib
import functools
import multiprocessing
import random
import sqlite3
import statistics
import sys
import tempfile
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from uuid import UUID, uuid4

from eventsourcing.application import Application
from eventsourcing.persistence import ApplicationRecorder, StoredEvent

import strandline

STORES = ["strandline.eventsourcing", "eventsourcing.sqlite"]
STATE = b'{"text":"%s"}' % (b"x" * 245)
ROUNDS, SECONDS = 9, 0.5


@contextlib.contextmanager
def opened(store: str, folder: str) -> Iterator[ApplicationRecorder]:
    settings = {"PERSISTENCE_MODULE": store, "STRANDLINE_PATH": f"{folder}/data", "SQLITE_DBNAME": f"{folder}/db"}
    with Application[UUID](settings) as application:
        yield application.recorder


def count(work: Callable[[int], object], start: float) -> float:
    """Returns the calls in a second. Those before `start` warm up."""
    calls = counted = 0
    while (now := time.monotonic()) < start + SECONDS:
        counted += now >= start
        work(calls)
        calls += 1
    return counted / SECONDS


def save(recorder: ApplicationRecorder, versions: int, start: float) -> float:
    aggregate = uuid4()

    def insert(call: int) -> None:
        nonlocal aggregate
        aggregate = aggregate if call % versions else uuid4()
        recorder.insert_events([StoredEvent(aggregate, call % versions + 1, "bank:Account.Booked", STATE)])

    return count(insert, start)


def in_threads(store: str, folder: str, threads: int, versions: int, start: float) -> float:
    with opened(store, folder) as recorder, ThreadPoolExecutor(threads) as pool:
        return sum(pool.map(lambda _: save(recorder, versions, start), range(threads)))


def in_processes(processes: int, threads: int, versions: int, store: str) -> float:
    with tempfile.TemporaryDirectory(dir=".") as folder, multiprocessing.get_context("fork").Pool(processes) as pool:
        with opened(store, folder):
            pass
        return sum(
            pool.starmap(in_threads, [(store, folder, threads, versions, time.monotonic() + 0.2)] * processes, 1)
        )


async def debit_in_tasks(journal: strandline.Journal, start: float) -> float:
    balances = strandline.States(10**9, lambda balance, event: balance - (event.type == "debited"))

    def rule(balance: int) -> list[strandline.Event]:
        return [strandline.Event("debited", "/bank", STATE, "account:1")] if balance > 0 else []

    async def task() -> int:
        counted = 0
        while time.monotonic() < start + SECONDS:
            assert await journal.decide_on_async(balances.of(strandline.Query(tags="account:1")), rule)
            counted += start <= time.monotonic() < start + SECONDS
        return counted

    return sum(await asyncio.gather(*(task() for _ in range(64)))) / SECONDS


def debit(store: str, folder: str, start: float) -> float:
    if store == STORES[0]:
        with strandline.open(f"{folder}/data") as journal:
            rate = asyncio.run(debit_in_tasks(journal, start))
        assert rate > 0, "this process has made no progress"
        return rate

    def transaction(_: int) -> None:
        database.execute("BEGIN IMMEDIATE")
        assert database.execute("UPDATE balances SET balance = balance - 1 WHERE id = 1 AND balance > 0").rowcount
        database.execute("INSERT INTO events VALUES (1, ?)", [STATE])
        database.execute("COMMIT")

    # SQLite has one writer at a time, so it is fastest in a plain loop.
    with contextlib.closing(sqlite3.connect(f"{folder}/db", isolation_level=None)) as database:
        database.execute("PRAGMA synchronous=FULL")
        return count(transaction, start)


def on_busy_account(processes: int, store: str) -> float:
    with tempfile.TemporaryDirectory(dir=".") as folder, multiprocessing.get_context("fork").Pool(processes) as pool:
        with strandline.open(f"{folder}/data") as journal:
            journal.append([strandline.Event("debited", "/bank", STATE, "account:1")] * 10_000)
        with contextlib.closing(sqlite3.connect(f"{folder}/db")) as database:
            database.executescript(
                "PRAGMA journal_mode=WAL; CREATE TABLE events (account, data);"
                "CREATE TABLE balances (id INTEGER PRIMARY KEY, balance); INSERT INTO balances VALUES (1, 1000000000)"
            )
        return sum(pool.starmap(debit, [(store, folder, time.monotonic() + 0.4)] * processes, 1))


def is_chosen(name: str) -> bool:
    return all(word in name for word in sys.argv[1:])


def compare(name: str, rate: Callable[[str], float]) -> None:
    if not is_chosen(name):
        return
    rounds = [{store: rate(store) for store in random.sample(STORES, 2)} for _ in range(ROUNDS)]
    ours, theirs = (statistics.median(rates[store] for rates in rounds) for store in STORES)
    low, ratio, high = statistics.quantiles(rates[STORES[0]] / rates[STORES[1]] for rates in rounds)
    print(f"| {name} | {ours:,.0f} | {theirs:,.0f} | **{ratio:.2f}** ({low:.2f} to {high:.2f}) |", flush=True)


def compare_loads(name: str) -> None:
    ids = [uuid4() for _ in range(100_000)]
    with tempfile.TemporaryDirectory(dir=".") as folder, contextlib.ExitStack() as stack:
        recorders = {store: stack.enter_context(opened(store, folder)) for store in STORES}
        for version in range(1, 11):
            random.shuffle(ids)
            for first in range(0, len(ids), 10_000):
                events = [StoredEvent(id, version, "bank:Account.Booked", STATE) for id in ids[first : first + 10_000]]
                for recorder in recorders.values():
                    recorder.insert_events(events)
        with contextlib.closing(sqlite3.connect(f"{folder}/db")) as database:
            assert database.execute("PRAGMA synchronous").fetchone() == (2,), "this SQLite does not sync each commit"

        def load(store: str, _: int) -> None:
            assert len(recorders[store].select_events(random.choice(ids))) == 10

        compare(name, lambda store: count(functools.partial(load, store), time.monotonic() + 0.2))


def main() -> None:
    print(f"| Calls in a second | Strandline | SQLite {sqlite3.sqlite_version} | Ratio |\n|---|---|---|---|")
    for work, versions in ("save a new aggregate", 1), ("save its next event", 100):
        for writers, processes, threads in ("1 thread", 1, 1), ("8 threads", 1, 8), ("4 processes", 4, 1):
            compare(f"{work}, {writers}", functools.partial(in_processes, processes, threads, versions))
    if is_chosen(name := "load ten events among a million"):
        compare_loads(name)
    for writers, processes in ("1 process", 1), ("4 processes", 4):
        compare(f"debit a busy account, {writers}", functools.partial(on_busy_account, processes))


if __name__ == "__main__":
    main()
