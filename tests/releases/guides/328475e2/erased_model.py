# model.py
import json, sqlite3, strandline

NOTICE = "strandline-erasure"
QUERY = strandline.Query(type=["guest.registered", NOTICE])
ADVANCE = "update progress set position = ? where position = ?"

def open_model():
    db = sqlite3.connect("guests.db", timeout=600)
    db.executescript("""
        pragma secure_delete = on;
        create table if not exists emails (event integer primary key, email text);
        create table if not exists progress (id integer primary key, position text);
        insert into progress values (1, '') on conflict do nothing;
    """)
    return db

def apply(db, event):
    if event.type == NOTICE:
        for number in json.loads(event.content)["events"]:
            db.execute("delete from emails where event = ?", [number])
    elif not event.is_erased:
        db.execute("insert into emails values (?, ?)", [event.seq, json.loads(event.content)["email"]])

def apply_new(journal, db):
    (saved,) = db.execute("select position from progress").fetchone()
    events = journal.select(QUERY, after=saved or 0)
    has_notice = False
    with db:
        if db.execute(ADVANCE, [events.position, saved]).rowcount:
            for event in events:
                apply(db, event)
                has_notice |= event.type == NOTICE
    if has_notice:
        db.executescript("vacuum; pragma wal_checkpoint(truncate);")
