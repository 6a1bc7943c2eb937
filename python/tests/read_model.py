"""Runs two instances of a guide's read model on one database, and kills them. Both languages use the same tables."""

import sqlite3
import subprocess
import time
from contextlib import closing, suppress
from functools import partial

from guides import sale
from reader import PATIENCE_SECONDS, page, programs
from servers import Processes

from strandline import Event

SALE = [sale("a", concert=9), Event("mail.sent", "/shop", tags="concert:9"), sale("b", concert=10)]
# Keeps an instance inside its transaction, after the first event of a sale.
STALL = """
    create view if not exists endless as
        with recursive ones as (select 1 union all select 1 from ones) select * from ones;
    create trigger stall before update on sales when new.concert = 10 begin select count(*) from endless; end;
"""
# One statement reads the position and the counts from the same moment.
SNAPSHOT = "select cast(position as integer), (select total(sold) from sales) from progress"


def guide_program(name, language):
    """Returns the first program of a page that runs a read model, because readers copy that one."""
    return next(program for program in programs(page(name), language) if ".run_read_model(" in program)


def catch_up(journal, query, db, apply):
    """Applies the stored matches to a model with the table `progress`, and leaves the journal open."""

    def saved():
        (position,) = db.execute("select position from progress").fetchone()
        if journal.wait_for_read_model(query, lambda: position, 0):
            raise CaughtUp
        return position

    with suppress(CaughtUp):
        journal.run_read_model(query, saved, partial(apply, db))


class CaughtUp(Exception):
    pass


class Instances(Processes):
    def __init__(self, command, place, folder):
        super().__init__()
        # On a cluster, the instances prefer different nodes.
        places = [place, ",".join(reversed(place.split(",")))]
        self._commands = [[*command, place] for place in places]
        self._folder = folder
        self._running = {}
        self.db = self.enter_context(closing(sqlite3.connect(folder / "sales.db", timeout=PATIENCE_SECONDS)))

    def start(self, *numbers):
        pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "text": True}
        for number in numbers:
            self._running[number] = self.run(*self._commands[number], cwd=self._folder, **pipes)
        for number in numbers:
            assert self._running[number].stdout.readline() == "open\n"

    def kill(self, *numbers):
        for number in numbers:
            process = self._running.pop(number)
            assert process.poll() is None, "an instance has failed"
            process.kill()
            process.wait()

    def finish(self):
        for process in self._running.values():
            process.communicate(timeout=PATIENCE_SECONDS)
            assert process.returncode == 0

    def wait_until(self, is_done):
        deadline = time.monotonic() + PATIENCE_SECONDS
        while not is_done():
            assert all(process.poll() is None for process in self._running.values()), "an instance has failed"
            assert time.monotonic() < deadline, "the model is stuck"
            time.sleep(0.005)

    def wait_for(self, stored):
        self.wait_until(lambda: self._checked_position() == stored[-1])

    def _checked_position(self):
        ((seq, sold),) = self.db.execute(SNAPSHOT)
        sales, rest = divmod(seq, len(SALE))
        assert rest == 0, "the position is inside an atomic batch"
        assert sold == 2 * sales, f"the model has counted {sold:.0f} of {2 * sales} tickets"
        return seq


def assert_counts_each_event_once(command, place, journal, folder):
    """`command` gets the place as an argument, prints `open`, and closes its store when its input ends."""
    with Instances(command, str(place), folder) as instances:
        instances.start(0, 1)
        for victim in 0, 1:
            for _ in range(15):
                instances.wait_for(journal.append(SALE))
            backlog = journal.append(SALE * 50)
            instances.kill(victim)
            instances.wait_for(backlog)
            instances.wait_for(journal.append(SALE))
            instances.start(victim)

        instances.db.executescript(STALL)
        interrupted = journal.append(SALE)
        # SQLite has this file while a transaction has changes.
        instances.wait_until((folder / "sales.db-journal").exists)
        instances.kill(0, 1)
        instances.db.execute("drop trigger stall")
        instances.start(0, 1)
        instances.wait_for(interrupted)

        last = journal.append(SALE)
        instances.wait_for(last)
        instances.finish()
        sales = last[-1] // len(SALE)
        assert dict(instances.db.execute("select * from sales")) == {9: sales, 10: sales}
