import contextlib
import sqlite3

import strandline
from strandline import Event, Query

SALES = Query(tags="concert:9")
ADVANCE = "update progress set position = ? where position = ?"
COUNT = "insert into sales values (?, 1) on conflict (shop) do update set sold = sales.sold + 1"


def open_model():
    db = sqlite3.connect("sales.db", timeout=600)  # waits for the transaction of another instance
    db.executescript("""
        create table if not exists sales (shop text primary key, sold integer);
        create table if not exists progress (id integer primary key, position text);
        insert into progress values (1, '') on conflict do nothing;
    """)
    return contextlib.closing(db)


def apply_new(journal, db):
    (saved,) = db.execute("select position from progress").fetchone()
    events = journal.select(SALES, after=saved or 0)
    with db:  # one transaction
        if db.execute(ADVANCE, [events.position, saved]).rowcount:  # 0 if another instance was faster
            for event in events:
                db.execute(COUNT, [event.source])
    return events


def keep_up(journal):
    with open_model() as db, contextlib.suppress(strandline.Closed):
        while True:
            events = apply_new(journal, db)
            if not events:
                with journal.follow(SALES, after=events.position, timeout=5) as follower:
                    next(follower, None)  # waits for the next sale


with strandline.open("tickets") as journal, open_model() as db:
    for shop in "/web", "/desk", "/web":
        journal.append([Event("sold", shop, tags="concert:9")])
        apply_new(journal, db)
    print(dict(db.execute("select * from sales order by shop")))  # prints: {'/desk': 1, '/web': 2}
