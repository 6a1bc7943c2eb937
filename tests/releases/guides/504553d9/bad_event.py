import json

import strandline
from strandline import Event, Query, States

SKIPPED = {2}  # has "cnets" instead of "cents", and event 3 replaces it


def apply(balance, event):
    try:
        return balance + json.loads(event.content)["cents"]
    except (KeyError, TypeError, ValueError):
        if event.seq in SKIPPED:
            return balance
        raise


balances = States(0, apply)

with strandline.open("bank") as journal:
    for data in '{"cents":100}', '{"cnets":50}', '{"cents":50}':
        journal.append([Event("deposited", "/bank", data, tags="account:7")])
    print(journal.read_state(balances.of(Query(tags="account:7")))[0])  # prints: 150
