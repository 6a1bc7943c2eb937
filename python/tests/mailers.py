"""A mailer for the tests of named followers. No wait here depends on the speed of the machine."""

import contextlib
import json
import time
from concurrent.futures import ThreadPoolExecutor

from strandline import Event, Query

INVOICE = Event("invoice.issued", "/billing")
OTHER = Event("other", "/billing")
INVOICES = Query(type="invoice.issued")
CHECKPOINT = "follower.checkpoint"
SOURCE = "/strandline/follower/mailer"
# Only a failing test waits this long.
LONG = 120
# With this patience, no test lasts until a takeover.
DAY = 86_400


def mailer_of(journal, patience=DAY, **options):
    return journal.named_follower("mailer", INVOICES, patience=patience, **options)


def send(invoice):
    return Event("mail.sent", "/python", str(invoice.seq))


def mailed(journal):
    return [int(mail.data) for mail in journal.select(type="mail.sent")]


def invoices(journal):
    return [invoice.seq for invoice in journal.select(INVOICES)]


def checkpoints(journal):
    return [json.loads(event.data) for event in journal.select(type=CHECKPOINT, source=SOURCE)]


def forge_checkpoint(journal, payload):
    """Appends a checkpoint on the way that followers use, and returns its number."""
    (seq,) = journal._store.append([(CHECKPOINT, SOURCE, payload, (), 1)], None)
    return seq


def place_of(journal):
    newest = checkpoints(journal)[-1]
    return newest["state"], newest["through"]


def until(is_done):
    deadline = time.monotonic() + LONG
    while not is_done():
        assert time.monotonic() < deadline
        time.sleep(0.01)


@contextlib.contextmanager
def running(follower, handler):
    """Runs a follower in a thread. At the end, closes it, and raises its error."""
    with ThreadPoolExecutor() as pool:
        run = pool.submit(follower.run, handler)
        try:
            yield run
        finally:
            follower.close()
        run.result()


def catch_up(follower, handler):
    with running(follower, handler):
        assert follower.wait_caught_up(LONG)
