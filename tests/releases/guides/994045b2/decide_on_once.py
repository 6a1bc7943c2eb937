import strandline
from strandline import Event, Query, States

requests = States(False, lambda is_done, event: True, capacity=0)


def pay(journal, request):
    paid = Event("paid", "/shop", tags=request)
    return journal.decide_on(requests.of(Query(tags=request)), lambda is_done: [] if is_done else [paid])


with strandline.open("shop") as journal:
    print(len(pay(journal, "request:1")), len(pay(journal, "request:1")))  # prints: 1 0
