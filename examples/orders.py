"""An order service. Run any number of replicas on one store, with one SQLite file for their read model.

    echo '{"stock": {"tea": 5, "cup": 2}, "id": "delivery-1"}
    {"order": {"tea": 2, "cup": 1}, "id": "a1b2"}' | python3 orders.py ./shop orders.db

An order reserves its products, and ends exactly once: it is paid, or it expires and frees them. A payment that keeps
failing is set aside, and tried again later. The replica runs until you stop it. It needs the extra `pydantic`.
"""

from __future__ import annotations

import contextlib
import json
import os
import random
import sqlite3
import sys
import threading
import time
import traceback
from collections.abc import Callable
from functools import partial
from typing import Any

import strandline
from strandline import Event, Journal, Query, States, StoredEvent
from strandline.typed import TypedEvent


class Stocked(TypedEvent):
    SOURCE = "/orders"
    TYPE = "stock.added"
    items: dict[str, int]

    def tags(self) -> list[str]:
        return [f"product:{product}" for product in self.items]


class OrderEvent(TypedEvent):
    SOURCE = "/orders"
    order: str
    items: dict[str, int]

    def tags(self) -> list[str]:
        return [f"order:{self.order}", *(f"product:{product}" for product in self.items)]


class Placed(OrderEvent):
    TYPE = "order.placed"


class Paid(OrderEvent):
    TYPE = "order.paid"


class Expired(OrderEvent):
    TYPE = "order.expired"


class SetAside(OrderEvent):
    TYPE = "payment.set_aside"


ORDERS = Query(type=[Placed.TYPE, Paid.TYPE, Expired.TYPE])
STOCK_SIGNS = {Stocked.TYPE: 1, Placed.TYPE: -1, Expired.TYPE: 1}


def decoded(event: StoredEvent) -> Any:
    return event.decode(Stocked | Placed | Paid | Expired | SetAside)


def count(stock: tuple[str, int], event: StoredEvent) -> tuple[str, int]:
    product, left = stock
    return product, left + STOCK_SIGNS[event.type] * decoded(event).items[product]


stocks = States(("", 0), count)
has_ended = States(False, lambda _has_ended, _event: True)


def stock_of(product: str) -> strandline.State[tuple[str, int]]:
    return stocks.of(Query(type=list(STOCK_SIGNS), tags=f"product:{product}")).start_from((product, 0), 0)


class SoldOut(Exception):
    """Too little of a product is left."""


class Provider:
    """Stands for a payment provider. The id of the order is the idempotency key, so it charges each at most once."""

    def charge(self, order: str) -> None:
        time.sleep(0.2)
        if random.random() < 0.5:
            raise ConnectionError("503 Service Unavailable")

    def cancel(self, order: str) -> None:
        """Refunds the order if it was charged, and refuses its later charges."""


class Service:
    def __init__(self, journal: Journal, database: str, provider: Provider) -> None:
        self.journal = journal
        self.database = database
        self.provider = provider

    def add_stock(self, delivery: str, items: dict[str, int]) -> None:
        states = [stock_of(product) for product in items]
        event = Stocked(items=items).encode()
        self.journal.decide_once(f"delivery/{delivery}", json.dumps(items, sort_keys=True), states, lambda *_: event)

    def place(self, order: str, items: dict[str, int]) -> None:
        def rule(*stock: tuple[str, int]) -> Event:
            if missing := [product for product, left in stock if left < items[product]]:
                raise SoldOut(f"too little is left of {', '.join(missing)}")
            return Placed(order=order, items=items).encode()

        states = [stock_of(product) for product in items]
        self.journal.decide_once(f"order/{order}", json.dumps(items, sort_keys=True), states, rule)

    def end(self, ending: Paid | Expired) -> None:
        """A payment races with the deadline. So its handler decides, instead of returning the event."""
        self.journal.decide_on(self.ended(ending.order), lambda is_over: [] if is_over else [ending.encode()])

    def ended(self, order: str) -> strandline.State[bool]:
        return has_ended.of(Query(type=[Paid.TYPE, Expired.TYPE], tags=f"order:{order}"))

    def pay(self, event: StoredEvent) -> None:
        due = decoded(event)
        if not self.journal.read_state(self.ended(due.order))[0]:
            self.provider.charge(due.order)
            self.end(Paid(order=due.order, items=due.items))

    def set_aside(self, event: StoredEvent, _error: object) -> Event:
        due = decoded(event)
        return SetAside(order=due.order, items=due.items).encode()

    def expire(self, event: StoredEvent) -> None:
        due = decoded(event)
        self.end(Expired(order=due.order, items=due.items))
        # An earlier run of this handler may have stored the event, and crashed before the refund.
        if self.journal.select(type=Expired.TYPE, tags=f"order:{due.order}"):
            self.provider.cancel(due.order)

    def keep_model(self) -> None:
        with self.connect() as db:
            self.journal.run_read_model(ORDERS, partial(saved_position, db), partial(apply, db))

    def status(self, order: str) -> str | None:
        """Returns the type of the order's newest event, including those that the caller has just stored."""
        with self.connect() as db:
            if not self.journal.wait_for_read_model(ORDERS, partial(saved_position, db), timeout=60):
                raise TimeoutError("the read model is behind; check the log of the replicas")
            row = db.execute("select status from orders where id = ?", [order]).fetchone()
            return str(row[0]) if row else None

    def connect(self) -> contextlib.closing[sqlite3.Connection]:
        return contextlib.closing(sqlite3.connect(self.database, timeout=600))

    def start(self, deadline: float = 15 * 60, retry_after: float = 60, patience: float = 30) -> None:
        with self.connect() as db:
            db.executescript(SCHEMA)
        follower = partial(self.journal.named_follower, patience=patience)
        payments = follower("payments", type=Placed.TYPE, attempts=3, set_aside=self.set_aside)
        retries = follower("retries", type=SetAside.TYPE, delay=retry_after, attempts=3, set_aside=self.set_aside)
        deadlines = follower("deadlines", type=Placed.TYPE, delay=deadline)
        for named, handler in (payments, self.pay), (retries, self.pay), (deadlines, self.expire):
            spawn(partial(named.run_parallel, handler, limit=32, key=order_of))
        spawn(self.keep_model)


SCHEMA = """
    create table if not exists orders (id text primary key, status text);
    create table if not exists progress (id integer primary key, position text);
    insert into progress values (1, '') on conflict do nothing;
"""


def saved_position(db: sqlite3.Connection) -> str:
    return str(db.execute("select position from progress").fetchone()[0])


def apply(db: sqlite3.Connection, events: list[StoredEvent], old: str, new: str) -> None:
    with db:
        if db.execute("update progress set position = ? where position = ?", [new, old]).rowcount:
            db.executemany("replace into orders values (?, ?)", [(order_of(event), event.type) for event in events])


def order_of(event: StoredEvent) -> str:
    return str(decoded(event).order)


def spawn(work: Callable[[], None]) -> None:
    """Ends the process if the work fails, so that its supervisor restarts it."""

    def run() -> None:
        try:
            work()
        except Exception:  # noqa: BLE001
            traceback.print_exc()
            os._exit(1)

    threading.Thread(target=run, daemon=True).start()


def answer(service: Service, line: str) -> str:
    """Stands for the web layer."""
    request = json.loads(line)
    items = request.get("order") or request.get("stock")
    if not items or not all(type(amount) is int and amount > 0 for amount in items.values()):
        return "refused: each amount must be a positive integer"
    try:
        if "stock" in request:
            service.add_stock(request["id"], items)
            return "stocked"
        service.place(request["id"], items)
        return str(service.status(request["id"]))
    except (SoldOut, ValueError, strandline.ReusedRequestId) as error:
        return f"refused: {error}"
    except TimeoutError as error:
        return f"send it again: {error}"
    except strandline.Error as error:
        if not error.is_transient:
            raise
        return f"send it again: {error}"


def main() -> None:
    if len(sys.argv) != 3:
        sys.exit(__doc__)
    service = Service(strandline.open(sys.argv[1]), sys.argv[2], Provider())
    service.start()
    for line in sys.stdin:
        print(answer(service, line), flush=True)
    threading.Event().wait()


if __name__ == "__main__":
    main()
