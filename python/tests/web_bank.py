"""A bank for gunicorn. `/ACCOUNT/AMOUNT/REQUEST` books an amount unless that overdraws the account."""

import os
from uuid import UUID

from eventsourcing.application import Application
from eventsourcing.domain import Aggregate, event
from eventsourcing.persistence import IntegrityError

import strandline


class Account(Aggregate):
    def __init__(self, id):
        self._id, self.balance = id, 0

    @event("Booked")
    def book(self, amount, request):
        self.balance += amount


class Bank(Application):
    snapshotting_intervals = {Account: 20}  # noqa: RUF012

    def book(self, number, amount, request):
        while True:
            account = (
                self.repository.get(UUID(int=number))
                if UUID(int=number) in self.repository
                else Account(UUID(int=number))
            )
            if account.balance + amount < 0:
                return "409 Overdrawn"
            account.book(amount, request)
            try:
                self.save(account)
            except IntegrityError:
                continue
            except strandline.Unconfirmed:
                return "503 Unconfirmed"
            return "200 OK"


bank = Bank()


def application(environment, respond):
    status = bank.book(*map(int, environment["PATH_INFO"].split("/")[1:]))
    respond(status, [("Worker", str(os.getpid())), ("Content-Length", "0")])
    return []
