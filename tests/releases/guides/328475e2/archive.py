import functools
import json
from datetime import datetime, timedelta, timezone

import strandline
from strandline import Event, Query, States

VERSION = 1  # of the fold, as in the previous recipe
SAVED = f"saved.v{VERSION}"
ARCHIVED = f"archived.v{VERSION}"
balances = States(0, lambda balance, event: balance + int(event.content))
requests = States(False, lambda is_done, event: True, capacity=0)


def newest(journal, default, **query):
    found = journal.select(backwards=True, limit=1, **query)
    if found and found[0].is_erased:
        raise ValueError(f"event {found[0].seq} is erased; compute its state from the archive")
    return json.loads(found[0].content) if found else default


class Bank:
    def __init__(self, journal):
        self.journal = journal
        self.cut = newest(journal, 0, type=ARCHIVED)
        self.balance_of = functools.lru_cache(10_000)(self.load)

    def load(self, account):
        value, position = newest(self.journal, (0, self.cut), type=SAVED, tags=f"saved:{account}", after=self.cut)
        return balances.of(Query(tags=account)).start_from(value, position)

    def deposit(self, account, cents, request):
        states = [self.balance_of(account), requests.of(Query(tags=request)).start_from(False, self.cut)]
        event = Event("deposited", "/bank", str(cents), [account, request])
        return self.journal.decide_on(states, lambda balance, is_done: [] if is_done else [event])


def archive(journal, until):
    """Returns the number of the last event that you can trim, or None."""
    bank = Bank(journal)
    cut = None
    is_old = True
    accounts = set()
    for event in journal.select(after=bank.cut):
        tags = (tag.removeprefix("saved:") for tag in event.tags)
        accounts.update(tag for tag in tags if tag.startswith("account:"))
        is_old = is_old and event.time < until
        if is_old and not event.continues_batch:
            cut = event
    if cut is None:
        return None
    for account in accounts:
        value, position = journal.read_state(bank.balance_of(account))
        journal.append(Event(SAVED, "/bank", json.dumps([value, position]), f"saved:{account}"))
    journal.append(Event(ARCHIVED, "/bank", json.dumps(cut.position)))
    return cut.seq


with strandline.open("bank") as journal:
    Bank(journal).deposit("account:7", 100, "request:a")
    print(archive(journal, datetime.now(timezone.utc) - timedelta(days=30)))  # prints: None
