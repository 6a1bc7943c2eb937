import threading

import strandline
from strandline import Event, Query

SALES = Query(tags="concert:9")


class Report:
    def __init__(self):
        self.sold = 0
        self.applied = 0
        self.changed = threading.Condition()

    def follow(self, journal):
        batch = []
        for event in journal.follow(SALES):
            batch.append(event)
            if not event.continues_batch:
                self.apply(batch)
                batch = []

    def apply(self, batch):
        with self.changed:
            self.sold += len(batch)
            self.applied = batch[-1].seq
            self.changed.notify_all()

    def read(self, journal, timeout):
        newest = journal.select(SALES, backwards=True, limit=1)
        needed = newest[0].seq if newest else 0
        with self.changed:
            if not self.changed.wait_for(lambda: self.applied >= needed, timeout):
                raise TimeoutError("the report is behind")
            return self.sold


with strandline.open("shop") as journal:
    report = Report()
    threading.Thread(target=report.follow, args=[journal]).start()

    sold = Event("sold", "/shop", tags="concert:9")
    paid = Event("paid", "/shop", tags="customer:7")
    journal.append([sold, paid])
    print(report.read(journal, timeout=60))  # prints: 1
