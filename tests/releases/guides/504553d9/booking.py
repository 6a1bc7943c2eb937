import json

import strandline
from strandline import Event, Query, States

sales = States(0, lambda sold, event: sold + 1)
bookings = States(None, lambda _, event: json.loads(event.content)["id"], capacity=0)


def book(journal, concert, request):
    def rule(sold, booking_id):
        if booking_id is not None:
            return []
        if sold >= 2:
            raise ValueError("sold out")
        data = json.dumps({"id": f"{concert}/{sold + 1}"})
        return [Event("booked", "/shop", data, tags=[concert, request])]

    booking = bookings.of(Query(tags=request))
    journal.decide_on([sales.of(Query(tags=concert)), booking], rule)
    booking_id, _position = journal.read_state(booking)
    return booking_id


with strandline.open("shop") as journal:
    print(book(journal, "concert:9", "request:a"))  # prints: concert:9/1
    print(book(journal, "concert:9", "request:b"))  # prints: concert:9/2
    print(book(journal, "concert:9", "request:a"))  # prints: concert:9/1
