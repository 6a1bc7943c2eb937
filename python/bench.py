"""Measures the module beside SQLite and PostgreSQL, in the current directory. With an argument, runs the rows that contain it.

The argument `guides` selects the programs of the Python guides. Their stores take 2.2 GB while they run.
"""

from __future__ import annotations

import asyncio
import contextlib
import functools
import json
import multiprocessing
import os
import random
import shutil
import socket
import sqlite3
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import Awaitable, Callable, Iterable, Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import NamedTuple
from uuid import UUID, uuid4

import psycopg
from eventsourcing.application import Application
from eventsourcing.persistence import ApplicationRecorder, StoredEvent
from psycopg_pool import AsyncConnectionPool

import strandline

STORES = ["strandline.eventsourcing", "eventsourcing.sqlite"]
STATE = b'{"text":"%s"}' % (b"x" * 245)
ROUNDS_MIN = 9
ROUNDS_MAX = 45
SECONDS = 0.5
BACKLOG = 100_000
REACTIONS = 3_000

SCHEMA = """
    CREATE TABLE balances (account bigint PRIMARY KEY, balance bigint NOT NULL);
    CREATE TABLE events (seq bigserial PRIMARY KEY, account bigint NOT NULL, payload bytea NOT NULL);
    CREATE INDEX ON events (account, seq);
    INSERT INTO balances SELECT account, 1000000000 FROM generate_series(0, 100000) AS account"""
LOCK = "SELECT balance FROM balances WHERE account = %s FOR UPDATE"
UPDATE = "UPDATE balances SET balance = %s WHERE account = %s"
INSERT = "INSERT INTO events (account, payload) VALUES (%s, %s)"
DEBIT = """
    WITH debited AS (UPDATE balances SET balance = balance - 1 WHERE account = %s AND balance > 0 RETURNING account)
    INSERT INTO events (account, payload) SELECT account, %s FROM debited"""
QUIET_ACCOUNTS = 10
# More connections only wait for the lock of the busy row, and make PostgreSQL slower.
POOL_SIZE = 4
# PostgreSQL refuses to run as root, and then runs as this user.
NOBODY = 65534

# This word selects the rows that run the programs of the guides.
GUIDES = "guides"
PAYMENT = json.dumps({"cents": 1, "note": "x" * 232}).encode()
# The large store has about 1 GB, and ten scattered events for each account.
LARGE_EVENTS = 3_000_000
LARGE_ACCOUNTS = LARGE_EVENTS // 10
LONG_EVENTS = 100_000
FILL_BATCH = 5_000
CALLS = 3_000
SQLITE_SCHEMA = """
    PRAGMA journal_mode=WAL;
    PRAGMA synchronous=FULL;
    CREATE TABLE IF NOT EXISTS events (seq INTEGER PRIMARY KEY, type, source, tag, time, data);
    CREATE INDEX IF NOT EXISTS by_tag ON events (tag);
    CREATE TABLE IF NOT EXISTS balances (tag PRIMARY KEY, balance)"""
INSERT_PAYMENT = "INSERT INTO events VALUES (NULL, 'paid', '/bank', ?, 0, ?)"
SELECT_BY_TAG = "SELECT * FROM events WHERE tag = ?"
DATA_COLUMN = 5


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


async def count_in_tasks(work: Callable[[], Awaitable[object]], start: float) -> float:
    async def task() -> int:
        counted = 0
        while time.monotonic() < start + SECONDS:
            assert await work()
            counted += start <= time.monotonic() < start + SECONDS
        return counted

    return sum(await asyncio.gather(*(task() for _ in range(64)))) / SECONDS


def new_balances() -> strandline.States[int]:
    return strandline.States(10**9, lambda balance, event: balance - (event.type == "debited"))


def debit_rule(tag: str, balance: int) -> list[strandline.Event]:
    return [strandline.Event("debited", "/bank", STATE, tag)] if balance > 0 else []


async def debit_in_tasks(journal: strandline.Journal, start: float, tag: str = "account:1") -> float:
    balances = new_balances()
    rule = functools.partial(debit_rule, tag)
    return await count_in_tasks(lambda: journal.decide_on_async(balances.of(strandline.Query(tags=tag)), rule), start)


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


def is_chosen(name: str, group: str = "") -> bool:
    return all(word in name or word == group for word in sys.argv[1:])


def ratios(ours: list[float], theirs: list[float]) -> list[float]:
    return [our_rate / their_rate for our_rate, their_rate in zip(ours, theirs, strict=True)]


def is_consistent(ours: list[float], theirs: list[float]) -> bool:
    """Returns whether the median of the ratios is within 3% of the ratio of the two medians."""
    of_medians = statistics.median(ours) / statistics.median(theirs)
    return abs(statistics.median(ratios(ours, theirs)) / of_medians - 1) <= 0.03


def run_rounds(contenders: int, rate: Callable[[int, int], float]) -> list[list[float]]:
    """Returns the rates of each contender. `rate` takes the contender, of which 0 is Strandline, and the round."""
    rates: list[list[float]] = [[] for _ in range(contenders)]
    ours, *peers = rates
    for number in range(1, ROUNDS_MAX + 1):
        for contender in random.sample(range(contenders), contenders):
            rates[contender].append(rate(contender, number))
        # Only an odd number of rounds has a middle one.
        may_end = number >= ROUNDS_MIN and number % 2 == 1
        if may_end and all(is_consistent(ours, theirs) for theirs in peers):
            break
    return rates


def rate_cell(rates: list[float]) -> str:
    return f"{statistics.median(rates):,.0f}"


def ratio_cell(ours: list[float], theirs: list[float]) -> str:
    low, ratio, high = statistics.quantiles(ratios(ours, theirs))
    doubt = "" if is_consistent(ours, theirs) else ", unsteady"
    return f"**{ratio:.2f}** ({low:.2f} to {high:.2f}){doubt}"


def compare(name: str, rate: Callable[[str], float], group: str = "") -> None:
    """The name of the `group` also selects the row."""
    if not is_chosen(name, group):
        return
    ours, theirs = run_rounds(len(STORES), lambda store, _: rate(STORES[store]))
    print(f"| {name} | {rate_cell(ours)} | {rate_cell(theirs)} | {ratio_cell(ours, theirs)} |", flush=True)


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


@contextlib.contextmanager
def strandline_server() -> Iterator[str]:
    with tempfile.TemporaryDirectory(dir=".") as folder:
        command = ["strandline", "serve", folder, "--max-size", "none", "--listen", "127.0.0.1:0"]
        with subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL, text=True) as server:
            assert server.stdout
            try:
                yield next(word for word in server.stdout.readline().split() if word.startswith("http://"))
            finally:
                server.terminate()


@contextlib.contextmanager
def postgres_server() -> Iterator[str]:
    """Runs Debian's PostgreSQL with its default settings, so each commit is synced."""
    programs = max(Path("/usr/lib/postgresql").glob("*/bin"))
    user = NOBODY if os.getuid() == 0 else None
    with socket.create_server(("127.0.0.1", 0)) as probe:
        port = probe.getsockname()[1]
    with tempfile.TemporaryDirectory(dir=os.getcwd()) as folder:
        if user:
            shutil.chown(folder, user)

        def run(program: str, *arguments: str) -> None:
            command = [str(programs / program), "--pgdata", folder, *arguments]
            subprocess.run(command, user=user, cwd="/", stdout=subprocess.DEVNULL, check=True)

        run("initdb", "--username=bench", "--auth=trust", "--no-sync")
        run("pg_ctl", "start", "--wait", "--options", f"-h 127.0.0.1 -p {port} -k ''")
        try:
            settings = f"host=127.0.0.1 port={port} user=bench dbname=postgres"
            with psycopg.connect(settings) as database:
                database.execute(SCHEMA)
            yield settings
        finally:
            run("pg_ctl", "stop", "--wait", "--mode=immediate")


def quiet_in_strandline(address: str, first: int) -> float:
    balances = new_balances()

    def decide(call: int) -> None:
        tag = f"account:{first + call % QUIET_ACCOUNTS}"
        assert journal.decide_on(balances.of(strandline.Query(tags=tag)), functools.partial(debit_rule, tag))

    with strandline.open(address) as journal:
        return count(decide, time.monotonic() + 0.2)


def busy_in_strandline(address: str, account: int) -> float:
    with strandline.open(address) as journal:
        return asyncio.run(debit_in_tasks(journal, time.monotonic() + 0.2, f"account:{account}"))


def quiet_in_postgres(settings: str, is_transaction: bool, first: int) -> float:
    def decide(call: int) -> None:
        account = first + call % QUIET_ACCOUNTS
        if not is_transaction:
            assert cursor.execute(DEBIT, [account, STATE]).rowcount
            return
        ((balance,),) = cursor.execute(LOCK, [account]).fetchall()
        assert balance > 0
        cursor.execute(UPDATE, [balance - 1, account])
        cursor.execute(INSERT, [account, STATE])
        database.commit()

    with psycopg.connect(settings, autocommit=not is_transaction, prepare_threshold=0) as database:
        cursor = database.cursor()
        return count(decide, time.monotonic() + 0.2)


def busy_in_postgres(settings: str, is_transaction: bool, account: int) -> float:
    async def decide(pool: AsyncConnectionPool) -> int:
        async with pool.connection() as database:
            cursor = database.cursor()
            if not is_transaction:
                return (await cursor.execute(DEBIT, [account, STATE])).rowcount
            await cursor.execute(LOCK, [account])
            ((balance,),) = await cursor.fetchall()
            assert balance > 0
            await cursor.execute(UPDATE, [balance - 1, account])
            return (await cursor.execute(INSERT, [account, STATE])).rowcount

    async def run() -> float:
        options = {"autocommit": not is_transaction, "prepare_threshold": 0}
        async with AsyncConnectionPool(settings, kwargs=options, min_size=POOL_SIZE, open=False) as pool:
            await pool.wait()
            return await count_in_tasks(functools.partial(decide, pool), time.monotonic() + 0.2)

    return asyncio.run(run())


def compare_served(name: str, ours: Callable[[str, int], float], theirs: Callable[[str, bool, int], float]) -> None:
    """Each round has new accounts, so that no round begins with the load of a long one."""
    with strandline_server() as address, postgres_server() as settings:
        ways = [functools.partial(ours, address), *(functools.partial(theirs, settings, it) for it in (True, False))]
        our_rates, *peers = run_rounds(len(ways), lambda way, number: ways[way](number * QUIET_ACCOUNTS))
    cells = [name, rate_cell(our_rates)]
    for their_rates in peers:
        cells.append(f"{rate_cell(their_rates)}: {ratio_cell(our_rates, their_rates)}")
    print(f"| {' | '.join(cells)} |", flush=True)


def backlog_rate(journal: strandline.Journal, is_named: bool, number: int) -> float:
    """Includes the claim and the release of a new name."""
    query = strandline.Query(type="debited")
    plain = journal.follow(query)
    named = journal.named_follower(f"round-{number}", query)

    def handle(event: strandline.StoredEvent) -> None:
        if event.seq == BACKLOG:
            plain.close()
            named.close()

    start = time.monotonic()
    if is_named:
        named.run(handle)
    else:
        for event in plain:
            handle(event)
    return BACKLOG / (time.monotonic() - start)


def compare_backlogs(name: str, place: contextlib.AbstractContextManager[str]) -> None:
    with place as path, strandline.open(path) as journal:
        for _ in range(BACKLOG // 10):
            journal.append([strandline.Event("debited", "/bank", STATE, "account:1")] * 10)
        named, plain = run_rounds(2, lambda way, number: backlog_rate(journal, way == 0, number))
    print(f"| {name} | {rate_cell(named)} | {rate_cell(plain)} | {ratio_cell(named, plain)} |", flush=True)


def react_in_strandline(folder: str, at_once: int) -> float:
    """Includes the claim and the release of a new name."""
    with strandline.open(f"{folder}/data") as journal:
        for _ in range(REACTIONS):
            journal.append(strandline.Event("due", "/bank", STATE, "account:1"))
        mailer = journal.named_follower("mailer", type="due", checkpoint_every=at_once)

        def handle(event: strandline.StoredEvent) -> strandline.Event:
            if event.seq == REACTIONS:
                mailer.close()
            return strandline.Event("sent", "/mailer", tags=event.tags)

        start = time.monotonic()
        mailer.run(handle)
        seconds = time.monotonic() - start
        assert len(list(journal.select(type="sent"))) == REACTIONS
    return REACTIONS / seconds


def react_in_sqlite(folder: str, at_once: int) -> float:
    """Stores the reactions to some rows in one transaction with the new position."""
    insert = "INSERT INTO events VALUES (NULL, ?, ?, ?, ?)"
    pending = "SELECT seq, tag, data FROM events WHERE type = 'due' AND seq > ? ORDER BY seq LIMIT ?"
    with contextlib.closing(sqlite3.connect(f"{folder}/db")) as database:
        database.executescript(
            "PRAGMA journal_mode=WAL; PRAGMA synchronous=FULL; CREATE TABLE positions (name PRIMARY KEY, seq);"
            "CREATE TABLE events (seq INTEGER PRIMARY KEY, type, source, tag, data); CREATE INDEX by_type ON events (type)"
        )
        for _ in range(REACTIONS):
            with database:
                database.execute(insert, ["due", "/bank", "account:1", STATE])

        position = 0
        start = time.monotonic()
        while rows := database.execute(pending, [position, at_once]).fetchall():
            position = rows[-1][0]
            with database:
                database.executemany(insert, [("sent", "/mailer", tag, b"") for _, tag, _ in rows])
                database.execute("REPLACE INTO positions VALUES ('mailer', ?)", [position])
        seconds = time.monotonic() - start
        assert database.execute("SELECT count(*) FROM events WHERE type = 'sent'").fetchone() == (REACTIONS,)
    return REACTIONS / seconds


def reaction_rate(at_once: int, store: str) -> float:
    react = react_in_strandline if store == STORES[0] else react_in_sqlite
    with tempfile.TemporaryDirectory(dir=".") as folder:
        return react(folder, at_once)


def payment(tag: str) -> strandline.Event:
    return strandline.Event("paid", "/bank", PAYMENT, tags=tag)


def paid_cents() -> strandline.States[int]:
    return strandline.States(0, lambda cents, event: cents + json.loads(event.content)["cents"])


def connected(folder: str) -> contextlib.closing[sqlite3.Connection]:
    database = sqlite3.connect(f"{folder}/db")
    database.executescript(SQLITE_SCHEMA)
    return contextlib.closing(database)


def fill(folder: str, batches: Iterable[list[str]]) -> None:
    """Stores one payment for each tag in both stores."""
    with strandline.open(f"{folder}/data") as journal, connected(folder) as database:
        for tags in batches:
            journal.append(map(payment, tags))
            database.executemany(INSERT_PAYMENT, [(tag, PAYMENT) for tag in tags])
        database.commit()


def fill_large(folder: str) -> None:
    def tags_from(first: int) -> list[str]:
        # The factor is a prime, so each account gets the same number of events.
        return [f"account:{number * 2_654_435_761 % LARGE_ACCOUNTS}" for number in range(first, first + FILL_BATCH)]

    fill(folder, map(tags_from, range(0, LARGE_EVENTS, FILL_BATCH)))


def fill_long(folder: str) -> None:
    fill(folder, [["long"] * FILL_BATCH] * (LONG_EVENTS // FILL_BATCH))


def rate_since(start: float, done: int) -> float:
    return done / (time.monotonic() - start)


def open_in_strandline(folder: str) -> float:
    start = time.monotonic()
    with strandline.open(f"{folder}/data") as journal:
        journal.append(payment("account:7"))
        assert len(list(journal.select(tags="account:7"))) > 10
    return rate_since(start, 1)


def open_in_sqlite(folder: str) -> float:
    start = time.monotonic()
    with connected(folder) as database:
        database.execute(INSERT_PAYMENT, ["account:7", PAYMENT])
        database.commit()
        assert len(list(database.execute(SELECT_BY_TAG, ["account:7"]))) > 10
    return rate_since(start, 1)


def load_in_strandline(folder: str) -> float:
    with strandline.open(f"{folder}/data") as journal:
        start = time.monotonic()
        for call in range(CALLS):
            assert len(list(journal.select(tags=f"account:{call * 97}"))) == 10
        return rate_since(start, CALLS)


def load_in_sqlite(folder: str) -> float:
    with connected(folder) as database:
        start = time.monotonic()
        for call in range(CALLS):
            assert len(list(database.execute(SELECT_BY_TAG, [f"account:{call * 97}"]))) == 10
        return rate_since(start, CALLS)


def read_in_strandline(folder: str) -> float:
    with strandline.open(f"{folder}/data") as journal:
        start = time.monotonic()
        size = sum(len(event.content) for event in journal.select(tags="long"))
        assert size == LONG_EVENTS * len(PAYMENT)
        return rate_since(start, LONG_EVENTS)


def read_in_sqlite(folder: str) -> float:
    with connected(folder) as database:
        start = time.monotonic()
        size = sum(len(row[DATA_COLUMN]) for row in database.execute(SELECT_BY_TAG, ["long"]))
        assert size == LONG_EVENTS * len(PAYMENT)
        return rate_since(start, LONG_EVENTS)


def fold_in_strandline(folder: str) -> float:
    with strandline.open(f"{folder}/data") as journal:
        start = time.monotonic()
        cents, _ = journal.read_state(paid_cents().of(strandline.Query(tags="long")))
        assert cents == LONG_EVENTS
        return rate_since(start, LONG_EVENTS)


def fold_in_sqlite(folder: str) -> float:
    with connected(folder) as database:
        start = time.monotonic()
        cents = sum(json.loads(row[DATA_COLUMN])["cents"] for row in database.execute(SELECT_BY_TAG, ["long"]))
        assert cents == LONG_EVENTS
        return rate_since(start, LONG_EVENTS)


def decide_in_strandline(folder: str) -> float:
    balances = paid_cents()

    def decide(tag: str) -> None:
        assert journal.decide_on(balances.of(strandline.Query(tags=tag)), lambda _: [payment(tag)])

    with tempfile.TemporaryDirectory(dir=folder) as empty, strandline.open(f"{empty}/data") as journal:
        start = time.monotonic()
        for call in range(CALLS):
            decide(f"account:{call % 100}")
        return rate_since(start, CALLS)


def decide_in_sqlite(folder: str) -> float:
    """Keeps each balance in a row, as a user of SQL would."""

    def decide(tag: str) -> None:
        database.execute("BEGIN IMMEDIATE")
        (balance,) = database.execute("SELECT balance FROM balances WHERE tag = ?", [tag]).fetchone() or (0,)
        database.execute("REPLACE INTO balances VALUES (?, ?)", [tag, balance + 1])
        database.execute(INSERT_PAYMENT, [tag, PAYMENT])
        database.commit()

    with tempfile.TemporaryDirectory(dir=folder) as empty, connected(empty) as database:
        start = time.monotonic()
        for call in range(CALLS):
            decide(f"account:{call % 100}")
        return rate_since(start, CALLS)


class Program(NamedTuple):
    """A program of the guides, and its equivalent in SQL. Each takes the folder of the stores, and returns a rate."""

    name: str
    ours: Callable[[str], float]
    theirs: Callable[[str], float]


ON_LARGE_STORE = [
    Program("open 1 GB, append and load", open_in_strandline, open_in_sqlite),
    Program("load ten events among three million", load_in_strandline, load_in_sqlite),
]
ON_LONG_ENTITY = [
    Program("read events for a model", read_in_strandline, read_in_sqlite),
    Program("fold the events of a long entity", fold_in_strandline, fold_in_sqlite),
]
ON_EMPTY_STORE = [Program("decide in one thread", decide_in_strandline, decide_in_sqlite)]


def program_rate(program: Program, folder: str, store: str) -> float:
    """Each round has a new process, so that it gains nothing from the memory of an earlier one."""
    run = program.ours if store == STORES[0] else program.theirs
    with multiprocessing.get_context("fork").Pool(1) as pool:
        return pool.apply(run, [folder])


def compare_programs(programs: list[Program], prepare: Callable[[str], None] | None = None) -> None:
    if not any(is_chosen(program.name, GUIDES) for program in programs):
        return
    with tempfile.TemporaryDirectory(dir=".") as folder:
        if prepare:
            prepare(folder)
        for program in programs:
            compare(program.name, functools.partial(program_rate, program, folder), GUIDES)


def main() -> None:
    print(f"| Calls in a second | Strandline | SQLite {sqlite3.sqlite_version} | Ratio |\n|---|---|---|---|")
    for work, versions in ("save a new aggregate", 1), ("save its next event", 100):
        for writers, processes, threads in ("1 thread", 1, 1), ("8 threads", 1, 8), ("4 processes", 4, 1):
            compare(f"{work}, {writers}", functools.partial(in_processes, processes, threads, versions))
    if is_chosen(name := "load ten events among a million"):
        compare_loads(name)
    for writers, processes in ("1 process", 1), ("4 processes", 4):
        compare(f"debit a busy account, {writers}", functools.partial(on_busy_account, processes))
    print("\n| Decisions in a second | Strandline | Transaction | Single statement |\n|---|---|---|---|")
    if is_chosen(name := "on a server, 1 thread on quiet accounts"):
        compare_served(name, quiet_in_strandline, quiet_in_postgres)
    if is_chosen(name := "on a server, 64 tasks on one busy account"):
        compare_served(name, busy_in_strandline, busy_in_postgres)
    print("\n| Events in a second | Named follower | `follow` | Ratio |\n|---|---|---|---|")
    if is_chosen(name := "a backlog in a directory"):
        compare_backlogs(name, tempfile.TemporaryDirectory(dir="."))
    if is_chosen(name := "a backlog on a server"):
        compare_backlogs(name, strandline_server())
    print("\n| Events in a second | Named follower | SQLite worker | Ratio |\n|---|---|---|---|")
    for at_once in 1, 100:
        compare(f"reactions to a backlog, {at_once} for each commit", functools.partial(reaction_rate, at_once), GUIDES)
    print("\n| Calls or events in a second | Strandline | `sqlite3` | Ratio |\n|---|---|---|---|")
    compare_programs(ON_LARGE_STORE, fill_large)
    compare_programs(ON_LONG_ENTITY, fill_long)
    compare_programs(ON_EMPTY_STORE)


if __name__ == "__main__":
    main()
