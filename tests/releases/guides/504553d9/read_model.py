import strandline
from strandline import Event

with strandline.open("transfers") as journal:
    saved, total = 0, 0
    for amount in 30, 5:
        journal.append([Event("booked", "/accounts/1", str(-amount)), Event("booked", "/accounts/2", str(amount))])
        follower = journal.follow(type="booked", after=saved, timeout=0)
        for event in follower:
            total += int(event.data)
            if not event.continues_batch:
                saved = follower.position  # commit the read model here
                print(event.seq, total)  # prints: 2 0
                # prints: 4 0
        saved = follower.position
