import contextlib

import strandline


def pay(journal, request):
    paid = strandline.Event("paid", "/shop", tags=request)
    while True:
        with contextlib.suppress(strandline.Unconfirmed):
            return journal.decide(strandline.Query(tags=request), lambda earlier: [] if earlier else [paid])


with strandline.open("shop") as journal:
    print(len(pay(journal, "request:1")), len(pay(journal, "request:1")))  # prints: 1 0
