# sell.py
import sys

import strandline
from strandline import Event, Query, States

concert = sys.argv[1]
journal = strandline.open("tickets")

sales = States(0, lambda sold, event: sold + 1)
ticket = Event("sold", "/shop", '{"price":40}', tags=concert)
stored = journal.decide_on(sales.of(Query(tags=concert)), lambda sold: [ticket] if sold < 3 else [])
print(f"sold as event {stored[0]}" if stored else "no seat is left")
journal.close()
