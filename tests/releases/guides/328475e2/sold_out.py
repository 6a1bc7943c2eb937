# sell.py
import strandline
from strandline import Event, Query, States

sales = States(0, lambda sold, event: sold + 1)


def rule(sold):
    if sold >= 2:
        return []
    return [Event("ticket.sold", "/shop", f'{{"seat":{sold + 1}}}', tags="concert:9")]


with strandline.open("shop") as journal:
    for _ in range(3):
        stored = journal.decide_on(sales.of(Query(tags="concert:9")), rule)
        print("sold" if stored else "sold out")
