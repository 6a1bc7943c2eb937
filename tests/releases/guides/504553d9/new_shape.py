import json

import strandline
from strandline import Event, Query, States


def apply(balance, event):
    if event.type == "deposited":
        return balance + 100 * json.loads(event.content)["euros"]
    if event.type == "deposited.v2":
        return balance + json.loads(event.content)["cents"]
    raise ValueError(f"unknown type {event.type}")


balances = States(0, apply)

with strandline.open("bank") as journal:
    journal.append([Event("deposited", "/bank", '{"euros":5}', tags="account:7")])
    journal.append([Event("deposited.v2", "/bank", '{"cents":25}', tags="account:7")])
    print(journal.read_state(balances.of(Query(tags="account:7")))[0])  # prints: 525
