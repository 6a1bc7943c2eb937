"""The interface of the last release and the data of all releases keep working. See tests/releases/README.md."""

import contextlib
import importlib
import json
import shutil
from pathlib import Path

import interface
import pytest
from eventsourcing.dcb.api import DCBAppendCondition, DCBEvent, DCBQuery, DCBQueryItem
from eventsourcing.persistence import IntegrityError, Notification, Tracking
from mailers import INVOICE, INVOICES, catch_up, invoices, mailed, mailer_of, send

import strandline

PINNED = Path(__file__).resolve().parents[2] / "tests/releases"


@pytest.fixture(params=["fcdb7779", "994045b2", "504553d9", "328475e2", "d448f9c3"])
def release(request):
    return request.param


@pytest.fixture
def writer(release, tmp_path, monkeypatch):
    """Enters a copy of the data of the release, and returns the program that wrote it."""
    monkeypatch.chdir(shutil.copytree(PINNED / "data" / release, tmp_path / "data"))
    monkeypatch.syspath_prepend(PINNED / "write")
    return importlib.import_module("dog_school")


@pytest.fixture
def factory(writer):
    factory = writer.other_recorders()
    yield factory
    factory.close()


def listed(name: str) -> set[str]:
    return set((PINNED / f"interface/{name}.txt").read_text().splitlines())


def test_the_interface_has_only_grown():
    pinned = listed("d448f9c3-python") - listed("changed")
    found, names = interface.describe(), {fact.partition(":")[0] for fact in pinned}
    gone = {fact for fact in pinned - found if ": requires " not in fact}
    assert not gone, "offer these parts again, or list them with their upgrade step in interface/changed.txt"
    required = {fact for fact in found - pinned if fact.partition(": requires ")[0] in names}
    assert not required, "the release did not require these arguments; give them defaults"


@pytest.mark.usefixtures("writer")
def test_saved_positions_resume():
    first, _, last = Path("python-shop.positions").read_text().split()
    tea, query = strandline.Event("ordered", "/shop", "more tea", tags="tea"), strandline.Query(tags="tea")
    with strandline.open("python-shop") as journal:
        with pytest.raises(strandline.Conflict):
            journal.append(tea, strandline.Condition(query, first))
        journal.append(tea, strandline.Condition(query, last))
        assert [event.seq for event in journal.select(query, after=first)] == [3, 4]
        assert [event.data for event in journal.follow(after=first, timeout=0)] == [b"milk", b"tea", b"more tea"]
    with strandline.open("recorded") as other, pytest.raises(strandline.StalePosition):
        other.select(after=first)


def test_an_application_has_its_events_and_continues(writer):
    fido, rex = map(writer.Dog.create_id, ["Fido", "Rex"])
    with writer.DogSchool(writer.SETTINGS) as school:
        found = [(it.id, it.originator_id, it.originator_version) for it in school.notification_log.select(1, 10)]
        assert found == [(1, fido, 1), (2, fido, 2), (3, fido, 3), (4, rex, 1), (5, fido, 4)]
        assert [event.trick for event in school.events.get(fido, gt=1)] == ["sit", "Männchen", "roll"]
        outdated, dog = school.repository.get(fido, version=3), school.repository.get(fido)
        outdated.teach("beg")
        with pytest.raises(IntegrityError):
            school.save(outdated)
        dog.teach("fetch")
        assert school.save(dog)[0].notification.id == 6
    with writer.DogSchool(writer.SETTINGS) as school:
        assert school.repository.get(fido).tricks == ["sit", "Männchen", "roll", "fetch"]


def test_the_highest_snapshot_is_found_behind_a_later_one(writer):
    fido = writer.Dog.create_id("Fido")
    with writer.DogSchool(writer.SETTINGS) as school:
        (highest,) = school.snapshots.get(fido, desc=True, limit=1)
        assert (highest.originator_version, highest.state["tricks"]) == (3, ["sit", "Männchen"])
        school.take_snapshot(fido)
        assert [snapshot.originator_version for snapshot in school.snapshots.get(fido)] == [2, 3, 4]


def test_a_follower_processes_only_what_it_has_not_tracked(writer):
    with writer.DogSchool(writer.SETTINGS) as school, writer.Diplomas(writer.SETTINGS) as diplomas:
        assert diplomas.recorder.max_tracking_id(school.name) == 4
        diplomas.follow(school.name, school.notification_log)
        diplomas.pull_and_process(school.name)
        assert diplomas.recorder.max_tracking_id(school.name) == 5
        issued = [diplomas.repository.get(it.originator_id) for it in diplomas.notification_log.select(1, 10)]
        assert [diploma.trick for diploma in issued] == ["sit", "Männchen", "roll"]


def test_a_binary_state_and_a_textual_id_are_unchanged(factory):
    assert factory.application_recorder().select_notifications(1, 10) == [Notification("page", 1, "seen", b"\xff\0", 1)]


def test_a_view_continues_after_its_tracking_record(factory):
    recorder = factory.tracking_recorder()
    with pytest.raises(IntegrityError):
        recorder.insert_tracking(Tracking("DogSchool", 3))
    recorder.insert_tracking(Tracking("DogSchool", 4))


def test_dcb_events_keep_their_tags_and_decide_conditions(factory):
    recorder, course = factory.dcb_recorder(), DCBQuery([DCBQueryItem(tags=["course:1"])])
    joined = DCBEvent("joined", b'{"n": 1}', ["course:1", "dog:1"])
    assert [it.event for it in recorder.read()] == [joined, DCBEvent("left", b"\xff", ["dog:1"])]
    with pytest.raises(IntegrityError):
        recorder.append([joined], DCBAppendCondition(course))
    assert recorder.append([joined], DCBAppendCondition(course, after=1)) == 3


@pytest.mark.parametrize("release", ["994045b2", "504553d9", "328475e2", "d448f9c3"])
@pytest.mark.usefixtures("writer")
def test_a_long_aggregate_finds_its_late_version_and_keeps_its_disorder():
    ledger = importlib.import_module("ledger")
    with contextlib.closing(ledger.recorders()) as factory:
        recorder = factory.application_recorder()
        first = [ledger.entry(version) for version in range(1, 11)]
        assert recorder.select_events("account", lte=10) == first
        assert recorder.select_events("account", limit=10) == first
        with pytest.raises(IntegrityError):
            recorder.insert_events([ledger.entry(5)])
        recorder.insert_events([ledger.entry(201)])
    with strandline.open("python-ledger", name="ledger.events") as journal:
        stated = [json.loads(event.data).get("disorder") for event in journal.select()]
    assert stated == [None] * 126 + [0] * 23 + [145] * 52


since_followers = pytest.mark.parametrize("release", ["328475e2", "d448f9c3"])


@since_followers
@pytest.mark.usefixtures("writer")
@pytest.mark.parametrize(("name", "done"), [("released", 2), ("held", 2), ("failed", 2), ("moved", 1), ("new", 0)])
def test_a_named_follower_resumes_at_its_checkpoint(name, done):
    with strandline.open("followed") as journal:
        journal.append(INVOICE)
        assert (len(invoices(journal)), mailed(journal)) == (4, [1, 3])
        catch_up(journal.named_follower(name, INVOICES), send)
        assert mailed(journal) == [1, 3, *invoices(journal)[done:]]


@since_followers
@pytest.mark.usefixtures("writer")
def test_a_retired_name_stays_retired():
    with strandline.open("followed") as journal:
        follower = journal.named_follower("retired", INVOICES)
        with pytest.raises(strandline.Refused, match="retired"):
            follower.run(lambda _: follower.close())


@since_followers
@pytest.mark.usefixtures("writer")
def test_the_directory_of_a_node_refuses_a_program():
    with pytest.raises(strandline.Locked, match="a node of the cluster"), strandline.open("node-0") as journal:
        journal.append(INVOICE)


@since_followers
@pytest.mark.usefixtures("writer")
def test_a_restored_copy_of_a_node_refuses_appends_and_names_the_takeover(command):
    command("backup", "node-0", "--to", "copy", code=3)
    command("restore", "copy", "--to", "restored")
    with strandline.open("restored") as journal:
        with pytest.raises(strandline.Locked, match=r"`strandline cluster takeover \S*restored\S* --force`"):
            journal.append(INVOICE)
        assert len(journal.select()) == 5


@pytest.mark.parametrize("release", ["d448f9c3"])
@pytest.mark.usefixtures("writer")
def test_a_named_follower_resumes_inside_a_batch():
    with strandline.open("inside-batch") as journal:
        assert mailed(journal) == [1]
        catch_up(mailer_of(journal), send)
        assert mailed(journal) == [1, 2, 3]


@pytest.fixture
def delayed(tmp_path, monkeypatch):
    """Returns a copy of the store that `write/delayed.py` has written, and that program."""
    monkeypatch.syspath_prepend(PINNED / "write")
    with strandline.open(shutil.copytree(PINNED / "data/a0acdf4d/delayed", tmp_path / "data")) as journal:
        yield journal, importlib.import_module("delayed")


def test_a_stored_request_answers_its_retry_and_refuses_other_content(delayed):
    journal, writer = delayed
    count = writer.COUNT.of(INVOICES)
    assert [event.seq for event in journal.decide_once(writer.REQUEST, writer.CONTENT, count, pytest.fail)] == [1]
    with pytest.raises(strandline.ReusedRequestId):
        journal.decide_once(writer.REQUEST, writer.CONTENT.replace("spring", "summer"), count, pytest.fail)


def test_a_follower_with_a_delay_resumes_only_with_that_delay(delayed):
    journal, writer = delayed
    journal.append(INVOICE)
    with pytest.raises(strandline.Refused, match="delay"):
        journal.named_follower("deadline", INVOICES).run(send)
    catch_up(journal.named_follower("deadline", INVOICES, delay=writer.DELAY), send)
    assert mailed(journal) == invoices(journal)


def test_a_stored_count_of_attempts_continues(delayed):
    journal, writer = delayed
    calls = []

    def refuse(_):
        calls.append("handler")
        raise ValueError("this handler is meant to fail")

    options = {"attempts": writer.ATTEMPTS, "set_aside": lambda *_: calls.append("set aside")}
    catch_up(journal.named_follower("failing", INVOICES, **options), refuse)
    assert calls == ["handler", "set aside"]
