"""Writes a checkpoint of version 2: a follower has handled only the first event of an atomic batch."""

import strandline
from followers import as_web_1
from mailers import INVOICE, mailer_of, send


@as_web_1
def write() -> None:
    with strandline.open("inside-batch") as journal:
        journal.append([INVOICE] * 3)
        mailer = mailer_of(journal, checkpoint_every=1)

        def send_and_close(invoice: strandline.StoredEvent) -> strandline.Event:
            mailer.close()
            return send(invoice)

        mailer.run(send_and_close)
