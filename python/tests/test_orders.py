"""Runs two replicas of examples/orders.py, and kills them and their server under load."""

import json
import sqlite3
import subprocess
import sys
import time
from collections import Counter
from contextlib import closing

from reader import PATIENCE_SECONDS, ROOT
from servers import Processes

import strandline

# The delivery for each round, which orders twice as much.
STOCK = {"tea": 10, "cup": 9}
ROUNDS = 3
ENDS = ["order.paid", "order.expired"]
# The provider never charges an order `never-…`, and an order `aside-…` only once it is set aside. The payment of an
# order `late-…` succeeds only after it has expired.
REPLICA = """
import logging, sys, threading, strandline
from concurrent.futures import ThreadPoolExecutor
sys.path.insert(0, sys.argv[1])
import orders

logging.disable()
journal = strandline.open(sys.argv[2], timeout=600)
printing = threading.Lock()

class Provider(orders.Provider):
    def charge(self, order):
        kind = order.partition("-")[0]
        if kind == "late":
            next(journal.follow(type="order.expired", tags=f"order:{order}"))
        if kind == "never" or (kind == "aside" and not journal.select(type="payment.set_aside", tags=f"order:{order}")):
            raise ConnectionError("503")

def serve(line):
    try:
        answer = orders.answer(service, line)
    except Exception as error:
        answer = repr(error)
    with printing:
        print(answer, flush=True)

service = orders.Service(journal, sys.argv[3], Provider())
service.start(deadline=float(sys.argv[4]), retry_after=0.2, patience=1)
with ThreadPoolExecutor(8) as pool:
    for line in sys.stdin:
        pool.submit(serve, line)
"""


class Replicas(Processes):
    def __init__(self, place, folder, deadline):
        super().__init__()
        self.database = folder / "orders.db"
        self._command = [sys.executable, "-Bc", REPLICA, ROOT / "examples", place, self.database, str(deadline)]
        self._running = {}

    def start(self, *numbers):
        for number in numbers:
            self._running[number] = self.run(*self._command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)

    def kill(self, number):
        process = self._running.pop(number)
        assert process.poll() is None, "a replica has failed"
        process.kill()
        process.wait()

    def send(self, number, requests):
        lines = "".join(f"{json.dumps(request)}\n" for request in requests)
        print(lines, end="", file=self._running[number].stdin, flush=True)

    def answers(self, number, count):
        answers = [self._running[number].stdout.readline().strip() for _ in range(count)]
        assert all(answer.startswith(("order.", "stocked", "refused: ")) for answer in answers), answers
        return answers

    def ask(self, number, *requests):
        self.send(number, requests)
        return self.answers(number, len(requests))

    def wait_until(self, is_done):
        deadline = time.monotonic() + PATIENCE_SECONDS
        while not is_done():
            assert all(process.poll() is None for process in self._running.values()), "a replica has failed"
            assert time.monotonic() < deadline, "the service is stuck"
            time.sleep(0.05)

    def statuses(self):
        with closing(sqlite3.connect(self.database, timeout=PATIENCE_SECONDS)) as db:
            return dict(db.execute("select * from orders"))


def orders_of(round):
    kinds = ["good", "aside", "never", "good", "late"] * 4
    baskets = [{"tea": 1}, {"tea": 2, "cup": 1}, {"cup": 2}]
    return [{"id": f"{kind}-{round}-{n}", "order": baskets[n % 3]} for n, kind in enumerate(kinds)]


def checked_statuses(journal):
    """Returns the status of each order, after checking the stock and the order at each of its events."""
    left = Counter()
    statuses = {}
    for event in journal.select(type=["stock.added", "order.placed", *ENDS]):
        data = json.loads(event.content)
        sign = {"order.placed": -1, "order.paid": 0}.get(event.type, 1)
        left.update({product: sign * amount for product, amount in data["items"].items()})
        assert min(left.values()) >= 0, "a product is oversold"
        if order := data.get("order"):
            assert statuses.get(order) == ("order.placed" if event.type in ENDS else None), f"{order} is doubled"
            statuses[order] = event.type
    return statuses


def test_nothing_is_oversold_and_each_order_ends_once_despite_kills(served, far, tmp_path):
    with Replicas(served.address, tmp_path, deadline=1.5) as replicas:
        replicas.start(0, 1)
        for round in range(ROUNDS):
            delivery = {"id": str(round), "stock": STOCK}
            assert replicas.ask(0, delivery) == replicas.ask(1, delivery) == ["stocked"]
            victim, survivor = round % 2, 1 - round % 2
            requests = orders_of(round)
            replicas.send(victim, requests)
            replicas.send(survivor, requests)
            replicas.answers(victim, 3)
            replicas.kill(victim)
            if round:
                served.kill()
                served.start()
            replicas.start(victim)
            replicas.answers(survivor, len(requests))
            replicas.ask(victim, *requests)

        replicas.wait_until(lambda: "order.placed" not in checked_statuses(far).values())
        statuses = checked_statuses(far)
        replicas.wait_until(lambda: replicas.statuses() == statuses)

    assert len(far.select(type="stock.added")) == ROUNDS
    assert not [order for order in statuses if order.startswith(("never", "late")) and statuses[order] == "order.paid"]


def test_a_payment_that_is_set_aside_holds_up_no_other_and_is_retried(tmp_path):
    place = tmp_path / "shop"
    with strandline.open(place, timeout=600) as journal, Replicas(place, tmp_path, deadline=3600) as replicas:
        replicas.start(0)
        replicas.ask(0, {"id": "first", "stock": STOCK})
        for order in "never-1", "aside-1", "good-1":
            replicas.ask(0, {"id": order, "order": {"tea": 1}})
        assert "other content" in replicas.ask(0, {"id": "good-1", "order": {"tea": 2}})[0]
        assert replicas.ask(0, {"id": "large", "order": {"tea": 8, "cup": 1}}) == ["refused: too little is left of tea"]
        expected = {"never-1": "order.placed", "aside-1": "order.paid", "good-1": "order.paid"}
        replicas.wait_until(lambda: replicas.statuses() == expected)
        assert len(journal.select(type="payment.set_aside", tags="order:aside-1")) == 1
        assert checked_statuses(journal) == expected
