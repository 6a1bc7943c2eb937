"""Accounts whose old events can be trimmed, although recent requests can still be retried.

    python3 archive.py ./bank deposit 7 500 a1b2
    python3 archive.py ./bank archive --days 30

"Archive old events" in docs/recipes.md explains the steps.
"""

from __future__ import annotations

import argparse
import functools
import json
from datetime import datetime, timedelta, timezone
from typing import Any

import strandline
from strandline import Event, Journal, Query, State, States, StoredEvent

# The version of the fold. A new version ignores the earlier boundaries and saved states.
VERSION = 1
SAVED = f"saved.v{VERSION}"
ARCHIVED = f"archived.v{VERSION}"

# The account and the cents.
Deposit = tuple[str, int]


class ReusedRequestId(Exception):
    """The id of this request was used for another deposit."""


def add_deposit(balance: int, event: StoredEvent) -> int:
    return balance + int(event.content)


def first_deposit(earlier: Deposit | None, event: StoredEvent) -> Deposit | None:
    if earlier is not None:
        return earlier
    (account,) = (tag for tag in event.tags if tag.startswith("account:"))
    return account, int(event.content)


balances = States(0, add_deposit)
requests = States(None, first_deposit, capacity=0)


def newest(journal: Journal, query: Query, after: int | str, default: Any) -> Any:
    """Returns the content of the newest event that matches after a position."""
    found = journal.select(query, after=after, backwards=True, limit=1)
    if not found:
        return default
    if found[0].is_erased:
        raise ValueError(f"event {found[0].seq} is erased; compute its state from the archive")
    return json.loads(found[0].content)


class Bank:
    def __init__(self, journal: Journal) -> None:
        self.journal = journal
        # No other query of this object covers the events up to here.
        self.boundary: int | str = newest(journal, Query(type=ARCHIVED), after=0, default=0)
        self.balance_of = functools.lru_cache(10_000)(self.load)

    def load(self, account: str) -> State[int]:
        """Returns the state of an account, which starts from its saved value."""
        saved = Query(type=SAVED, tags=f"saved:{account}")
        # Every account with an event up to the boundary has a saved state.
        value, position = newest(self.journal, saved, after=self.boundary, default=(0, self.boundary))
        balance = balances.of(Query(type="deposited", tags=account))
        return balance.start_from(value, position)

    def deposit(self, account: str, cents: int, request: str) -> range:
        """Returns the numbers of the stored events. A retry stores none."""

        def rule(_balance: int, earlier: Deposit | None) -> list[Event]:
            if earlier is None:
                return [Event("deposited", "/bank", str(cents), [account, request])]
            if earlier != (account, cents):
                raise ReusedRequestId(request)
            return []

        attempts = requests.of(Query(type="deposited", tags=request))
        # A later start could miss the first attempt, and deposit twice.
        earlier = attempts.start_from(None, self.boundary)
        return self.journal.decide_on([self.balance_of(account), earlier], rule)


def archive(journal: Journal, until: datetime) -> int | None:
    """Makes the events before `until` unnecessary. Writers may continue meanwhile.

    Returns the number of the last event that you can trim, or `None` if no further event is old enough.
    """
    bank = Bank(journal)
    last_old = None
    is_old = True
    accounts: set[str] = set()
    for event in journal.select(after=bank.boundary):
        tags = (tag.removeprefix("saved:") for tag in event.tags)
        accounts.update(tag for tag in tags if tag.startswith("account:"))
        is_old = is_old and event.time < until
        if is_old and not event.continues_batch:
            last_old = event
    if last_old is None:
        return None

    for account in accounts:
        value, position = journal.read_state(bank.balance_of(account))
        journal.append(Event(SAVED, "/bank", json.dumps([value, position]), f"saved:{account}"))
    # The boundary comes last, so that an interruption changes no result.
    journal.append(Event(ARCHIVED, "/bank", json.dumps(last_old.position)))
    return last_old.seq


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("store", help="directory, or addresses of a server or a cluster")
    commands = parser.add_subparsers(dest="command", required=True)

    depositing = commands.add_parser("deposit", help="deposit once for each request id, and print the balance")
    depositing.add_argument("account", type=int)
    depositing.add_argument("cents", type=int)
    depositing.add_argument("request")

    archiving = commands.add_parser("archive", help="save all balances, and print the number for `compact --through`")
    archiving.add_argument("--days", type=int, required=True, help="age of the oldest request that a client can retry")

    arguments = parser.parse_args()
    if arguments.command == "archive" and arguments.days < 0:
        parser.error("--days must not be negative")
    return arguments


def main() -> None:
    arguments = parse_arguments()
    if arguments.command == "archive":
        # This refuses a mistyped directory, which would otherwise be created.
        strandline.open(arguments.store, read_only=True).close()

    with strandline.open(arguments.store) as journal:
        if arguments.command == "deposit":
            account = f"account:{arguments.account}"
            bank = Bank(journal)
            bank.deposit(account, arguments.cents, f"request:{arguments.request}")
            balance, _position = journal.read_state(bank.balance_of(account))
            print(balance)
        else:
            until = datetime.now(timezone.utc) - timedelta(days=arguments.days)
            print(archive(journal, until) or "no further event is old enough")


if __name__ == "__main__":
    main()
