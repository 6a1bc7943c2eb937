"""Writes the tags of a request id, a checkpoint of version 3, and a count of attempts."""

import strandline
from followers import as_web_1
from mailers import INVOICES, catch_up, send

REQUEST = "web/a1"
# The payload has only some words of this content, and the digest treats the others differently.
CONTENT = '{"item": "Grüntee", "coupon": "spring"}'
ISSUED = strandline.Event("invoice.issued", "/billing", '{"item": "Grüntee"}')
COUNT = strandline.States(0, lambda count, _: count + 1)
DELAY = 0.25
ATTEMPTS = 3


def fail_all_but_the_last_attempt(journal: strandline.Journal) -> None:
    follower = journal.named_follower(
        "failing", INVOICES, patience=0.5, attempts=ATTEMPTS, set_aside=lambda *_: None
    )
    failed: list[int] = []

    def refuse(invoice: strandline.StoredEvent) -> None:
        failed.append(invoice.seq)
        if len(failed) == ATTEMPTS - 1:
            follower.close()
        raise ValueError("this handler is meant to fail")

    follower.run(refuse)


@as_web_1
def write() -> None:
    with strandline.open("delayed") as journal:
        journal.decide_once(REQUEST, CONTENT, COUNT.of(INVOICES), lambda _: [ISSUED])
        catch_up(
            journal.named_follower("deadline", INVOICES, patience=0.5, delay=DELAY),
            send,
        )
        fail_all_but_the_last_attempt(journal)
