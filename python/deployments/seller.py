"""Sells seats at the addresses in its argument until its input ends, and then prints its acknowledged sales.

It catches no error, so a failed call ends it.
"""

import json
import os
import select
import sys

import strandline
from strandline import Event, Query, States

SEATS = 10
sales = States(0, lambda sold, _: sold + 1)


def sell(journal, concert):
    def rule(sold):
        ticket = Event("sold", str(os.getpid()), json.dumps([concert, sold]), tags=f"concert:{concert}")
        return [ticket] if sold < SEATS else []

    return journal.decide_on(sales.of(Query(tags=f"concert:{concert}")), rule)


def main():
    print(strandline.__file__, flush=True)
    acknowledged = []
    concert = 0
    with strandline.open(sys.argv[1], timeout=180) as journal:
        follower = journal.follow(source=str(os.getpid()))
        while not select.select([sys.stdin], [], [], 0.01)[0]:
            if stored := sell(journal, concert):
                acknowledged.append(stored[0])
                assert next(follower).seq == stored[0]
            else:
                concert += 1
    print(json.dumps(acknowledged))


if __name__ == "__main__":
    main()
