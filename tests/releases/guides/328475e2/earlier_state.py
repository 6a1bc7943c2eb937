from datetime import datetime, timezone

import strandline


def balance_before(journal, account, moment):
    balance = 0
    for event in journal.select(tags=account):
        if event.time >= moment:
            break
        balance += int(event.content)
    return balance


with strandline.open("bank") as journal:
    journal.append(strandline.Event("deposited", "/bank", "100", "account:7"))
    print(balance_before(journal, "account:7", datetime(1970, 1, 1, tzinfo=timezone.utc)))  # prints: 0
