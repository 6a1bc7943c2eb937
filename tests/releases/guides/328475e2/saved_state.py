import functools
import json

import strandline
from strandline import Event, Query, States

SAVED = "saved.v2"
balances = States(0, lambda balance, event: balance + int(event.content))


@functools.lru_cache(10_000)
def balance_of(journal, account):
    state = balances.of(Query(tags=account))
    newest = journal.select(type=SAVED, tags=f"saved:{account}", backwards=True, limit=1)
    if not newest or newest[0].is_erased:
        return state
    value, position = json.loads(newest[0].content)
    return state.start_from(value, position)


def save(journal, account):
    value, position = journal.read_state(balance_of(journal, account))
    journal.append(Event(SAVED, "/bank", json.dumps([value, position]), f"saved:{account}"))


with strandline.open("bank") as journal:
    journal.append(Event("deposited", "/bank", "100", "account:7"))
    save(journal, "account:7")
    print(journal.read_state(balance_of(journal, "account:7"))[0])  # prints: 100
