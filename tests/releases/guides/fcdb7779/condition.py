import strandline
from strandline import Event

with strandline.open("bank") as journal:
    journal.append([Event("credited", "/accounts/7", b"50")])
    history = journal.select(source="/accounts/7")
    if sum(int(event.data) for event in history) >= 30:
        journal.append([Event("debited", "/accounts/7", b"-30")], history.unchanged())  # or strandline.Conflict
    (last,) = journal.select(source="/accounts/7", backwards=True, limit=1)
    print(last.seq, last.type, last.data)  # prints: 2 debited b'-30'
