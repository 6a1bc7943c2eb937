"""What the library's own tests leave out."""

import json
import random
from concurrent.futures import ThreadPoolExecutor
from uuid import UUID

import pytest
from eventsourcing import persistence as es
from eventsourcing.dcb.api import DCBEvent
from eventsourcing.sqlite import SQLiteAggregateRecorder, SQLiteDatastore
from eventsourcing.utils import Environment

import strandline
from strandline import _native
from strandline import eventsourcing as ours
from strandline.eventsourcing import _classic
from strandline.eventsourcing._factory import journal_name

pytestmark = pytest.mark.directory


def is_inserted(recorder, events, **more):
    try:
        recorder.insert_events(events, **more)
    except es.IntegrityError:
        return False
    return True


def test_versions_in_any_order_work_as_in_sqlite(journal):
    choices, recorders = random.Random(2), [ours.AggregateRecorder(journal) for _ in range(2)]
    peer = SQLiteAggregateRecorder(SQLiteDatastore(":memory:", originator_id_type="text"))
    peer.create_table()
    for step in range(500):
        recorder = choices.choice(recorders)
        versions = [step // 5 - choices.randrange(30) + 20 for _ in range(choices.randrange(4))]
        events = [es.StoredEvent(choices.choice("abc"), version, "t", choices.randbytes(2)) for version in versions]
        assert is_inserted(recorder, events) == is_inserted(peer, events)
        wanted = {key: choices.choice([None, choices.randrange(step // 4 + 9)]) for key in ("gt", "lte")}
        wanted.update(desc=choices.random() < 0.5, limit=choices.choice([None, 0, 1, 3, 50]))
        assert recorder.select_events("a", **wanted) == peer.select_events("a", **wanted)


def test_racing_writers_store_each_version_once(journal):
    recorder = ours.ApplicationRecorder(journal)
    with ThreadPoolExecutor(8) as pool:
        assert sum(pool.map(lambda n: is_inserted(recorder, [es.StoredEvent("a", n // 8, "t", b"")]), range(400))) == 50


def test_tracking_records_are_no_notifications_and_no_events(journal):
    recorder = ours.ProcessRecorder(journal)
    for n in 1, 2, 3:
        recorder.insert_events([es.StoredEvent("Shop", n, "tracking", b"")], tracking=es.Tracking("Shop", 10 * n))
    assert not is_inserted(recorder, [es.StoredEvent("Shop", 4, "t", b"")], tracking=es.Tracking("Shop", 25))
    assert [found.id for found in recorder.select_notifications(None, 3)] == [1, 3, 5]
    assert (recorder.max_notification_id(), len(recorder.select_events("Shop"))) == (5, 3)
    assert recorder.select_notifications(99, 3) == []
    assert next(recorder.subscribe(gt=1)).id == 3


def test_a_subscription_does_not_end_silently_with_its_journal(journal):
    subscription = ours.ApplicationRecorder(journal).subscribe()
    journal.close()
    with pytest.raises(es.DatabaseError, match="closed"):
        next(subscription)


def test_format_1_never_changes(journal):
    recorder = ours.ProcessRecorder(journal)
    events = [es.StoredEvent(UUID(int=1), 2, "t", b'{"a": 1.0}'), es.StoredEvent(UUID(int=1), 1, "t", b"\xff")]
    recorder.insert_events(events, tracking=es.Tracking("Shop", 7))
    assert recorder.select_events(UUID(int=1), desc=True) == events
    ours.DCBRecorder(journal).append([DCBEvent("t", b"[]")])
    assert [(event.source[-4:], event.data) for event in journal.select()] == [
        ("0001", b'{"eventsourcing":1,"version":2,"source_is_uuid":true,"state":{"a": 1.0}}'),
        ("0001", b'{"eventsourcing":1,"version":1,"highest":2,"source_is_uuid":true,"state_base64":"/w=="}'),
        ("Shop", b'{"eventsourcing":1,"version":7,"state":null}'),
        ("/", b'{"eventsourcing":1,"state":[]}'),
    ]
    assert journal_name("BankAccounts", "events") == "bank-accounts.events"
    assert journal_name("abc", "snapshots") == "abc_ba7816bf8f01cfea.snapshots"


def test_later_members_are_ignored_and_later_formats_refused(journal):
    journal.append(strandline.Event("t", "a", '{"eventsourcing":1,"version":1,"metadata":{},"state":5}'))
    journal.append(strandline.Event("t", "b", '{"eventsourcing":2,"version":1,"state":5}'))
    assert ours.AggregateRecorder(journal).select_events("a") == [es.StoredEvent("a", 1, "t", b"5")]
    with pytest.raises(es.DataError, match="event 2 .* it has format 2"):
        ours.AggregateRecorder(journal).select_events("b")


def test_any_state_returns_byte_for_byte_also_after_export(journal, path, command):
    choices, parts = (
        random.Random(3),
        [b"null", b"NaN", b"1e999", b"\\ud800", *(bytes([c]) for c in b'[]{}"" \n,:1\xff')],
    )
    states = [b"".join(choices.choices(parts, k=choices.randrange(5))) for _ in range(5000)]
    assert all(json.loads(_native.pack(state)) for state in states)
    events = [es.StoredEvent("a", n, "t", state) for n, state in enumerate([*states, b"[" * 9999 + b"]" * 9999])]
    ours.ProcessRecorder(journal).insert_events(events, tracking=es.Tracking("a", 3))
    command("import", path.parent / "copy", input=command("export", path))
    with strandline.open(path.parent / "copy") as copy:
        assert ours.ProcessRecorder(copy).select_events("a") == events
        assert ours.ProcessRecorder(copy).max_tracking_id("a") == 3


def test_each_application_has_its_own_journals(path):
    for name in "MyApp", "Myapp", "myapp", "my-app", "My_App", "", "Bücher", "Bächer", "A" * 70, "A" * 71:
        factory = ours.Factory(Environment(name, {"STRANDLINE_PATH": str(path)}))
        assert is_inserted(factory.aggregate_recorder("snapshots"), [es.StoredEvent("a", 1, "t", b"")])
        factory.close()


@pytest.mark.parametrize(
    ("key", "value"), [("PATH", ""), ("PATH", "http://a:7878"), ("SHARED", "perhaps"), ("TIMEOUT", "-1")]
)
def test_a_wrong_setting_is_named(path, key, value):
    with pytest.raises(es.InfrastructureFactoryError, match=f"STRANDLINE_{key}"):
        ours.Factory({"STRANDLINE_PATH": str(path), f"STRANDLINE_{key}": value})


@pytest.mark.parametrize("late", [[], [650], [0, 301]])
@pytest.mark.parametrize("older", [range(0), range(500, 600), range(2000)], ids=["new", "mixed", "older"])
def test_early_versions_are_exact_and_need_few_reads(path, monkeypatch, late, older):
    versions = [version for version in range(1, 1000) if version % 7 and version != 650]
    versions[570:570] = late
    with strandline.open(path) as journal:
        for at in range(0, len(versions), 50):
            with monkeypatch.context() as patch:
                if at in older:
                    patch.setattr(_classic, "LONG", 10**9)
                events = [es.StoredEvent("a", version, "t", b"") for version in versions[at : at + 50]]
                ours.AggregateRecorder(journal).insert_events([*events, es.StoredEvent("b", at, "t", b"")])
        recorder, choices = ours.AggregateRecorder(journal), random.Random(5)
        for _ in range(150):
            gt, lte = (choices.choice([None, 0, 300, 649, choices.randrange(1000)]) for _ in range(2))
            desc, limit = choices.random() < 0.5, choices.choice([None, 1, 20])
            wanted = sorted((v for v in versions if (gt is None or v > gt) and (lte is None or v <= lte)), reverse=desc)
            found = recorder.select_events("a", gt=gt, lte=lte, desc=desc, limit=limit)
            assert [event.originator_version for event in found] == wanted[:limit]
        recorder.select_events("a", limit=1)
        page, pages = journal._store.page, []
        monkeypatch.setattr(
            journal._store, "page", lambda *all, **named: pages.append(page(*all, **named)) or pages[-1]
        )
        recorder.select_events("a", limit=5)
        assert sum(len(it.rows) for it in pages) < (700 if 0 in late else 70)


def test_a_reader_past_the_end_is_refused(journal):
    recorder = ours.ApplicationRecorder(journal)
    recorder.insert_events([es.StoredEvent("a", 1, "t", b"")])
    assert recorder.select_notifications(1, 9, inclusive_of_start=False) == []
    assert recorder.select_notifications(11, 10) == []
    for read in [
        lambda: recorder.select_notifications(2, 9, inclusive_of_start=False),
        lambda: ours.DCBRecorder(journal).read(after=2),
        lambda: recorder.subscribe(gt=2),
    ]:
        with pytest.raises(es.DatabaseError, match="ends with event 1, but a reader starts after 2"):
            read()


def test_create_table_no_opens_only_existing_journals(path):
    strict, lenient = (ours.Factory({"STRANDLINE_PATH": str(path), "CREATE_TABLE": it}) for it in ("no", "yes"))
    for purpose in "events", "snapshots":
        with pytest.raises(es.OperationalError, match="CREATE_TABLE"):
            strict.aggregate_recorder(purpose)
        assert path.exists() == (purpose == "snapshots")
        lenient.aggregate_recorder(purpose)
        strict.aggregate_recorder(purpose)
    strict.close(), lenient.close()


def test_an_unsuitable_library_is_refused_with_the_supported_versions(spawn):
    program = """
        sys.modules["eventsourcing.dcb"] = None
        try:
            import strandline.eventsourcing
        except ImportError as error:
            print(error)
    """
    assert "eventsourcing>=9.5.6,<10" in spawn(program).stdout.read()
