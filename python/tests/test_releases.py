"""The programs, the interface and the data of releases keep working. See tests/releases/README.md."""

import contextlib
import importlib
import json
import os
import re
import runpy
import shutil
import subprocess
import sys
from pathlib import Path
from types import SimpleNamespace

import interface
import pytest
from eventsourcing.dcb.api import DCBAppendCondition, DCBEvent, DCBQuery, DCBQueryItem
from eventsourcing.persistence import IntegrityError, Notification, Tracking
from mailers import INVOICE, INVOICES, LONG, catch_up, invoices, mailed, send
from servers import Served

import strandline

PINNED = Path(__file__).resolve().parents[2] / "tests/releases"
# These programs of the guides print nothing by themselves, so each has its own test.
WITH_OWN_TEST = {"erased_fold.py", "erased_mailer.py", "erased_model.py", "mailer.py", "rescue.py"}


@pytest.fixture(params=["fcdb7779", "994045b2", "504553d9", "328475e2"])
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


def test_the_interface_has_only_grown(release):
    pinned = set((PINNED / f"interface/{release}-python.txt").read_text().splitlines())
    found, names = interface.describe(), {fact.partition(":")[0] for fact in pinned}
    gone = {fact for fact in pinned - found if ": requires " not in fact}
    assert not gone, "these parts of a release are gone; offer them again"
    required = {fact for fact in found - pinned if fact.partition(": requires ")[0] in names}
    assert not required, "the release did not require these arguments; give them defaults"


def test_the_programs_of_the_guides_print_what_they_state(release, tmp_path):
    programs = sorted(it for it in (PINNED / "guides" / release).glob("*.py") if it.name not in WITH_OWN_TEST)
    settings = {"PERSISTENCE_MODULE": "strandline.eventsourcing", "STRANDLINE_PATH": "data"}
    assert programs
    for program in programs:
        (folder := tmp_path / program.stem).mkdir()
        command = [sys.executable, program]
        stated = re.findall("# prints: (.*)", program.read_text())
        if program.name == "sell.py":
            # Its guide shows the argument and the output outside the program.
            command.append("concert:1")
            stated = ["sold as event 1"]
        if program.name == "sold_out.py":
            stated = ["sold", "sold", "sold out"]
        output = subprocess.check_output(command, cwd=folder, env=os.environ | settings)
        assert output.decode().splitlines() == stated, program
        assert list(folder.glob("*/*.manifest")), program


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


@pytest.mark.parametrize("release", ["994045b2", "504553d9", "328475e2"])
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


since_followers = pytest.mark.parametrize("release", ["328475e2"])


def guide(release, name):
    return PINNED / "guides" / release / name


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
def test_the_mailer_of_the_guide_mails_and_ends_at_a_signal(release, tmp_path):
    (tmp_path / "mail.py").write_text("def send(to, idempotency_key): print(to, idempotency_key, flush=True)")
    with strandline.open(tmp_path / "shop") as journal:
        journal.append(strandline.Event(INVOICE.type, "/billing", '{"id":7,"to":"ann"}', "invoice:7"))
        settings = os.environ | {"PYTHONPATH": os.pathsep.join([str(tmp_path), os.getenv("PYTHONPATH", "")])}
        command = [sys.executable, guide(release, "mailer.py")]
        with subprocess.Popen(command, cwd=tmp_path, env=settings, stdout=subprocess.PIPE, text=True) as mailer:
            printed = mailer.stdout.readline()
            mailer.terminate()
        assert (printed, mailer.returncode) == ("ann invoice-7\n", 0)
        assert len(journal.select(type="mail.sent", tags="invoice:7")) == 1


@since_followers
def test_the_programs_of_the_guide_forget_an_erased_address(release, tmp_path, monkeypatch):
    sent = []
    monkeypatch.chdir(tmp_path)
    monkeypatch.setitem(sys.modules, "mail", SimpleNamespace(send=lambda to, idempotency_key: sent.append(to)))
    fold, mailer, model = (runpy.run_path(guide(release, f"erased_{it}.py")) for it in ("fold", "mailer", "model"))
    with contextlib.closing(model["open_model"]()) as db:
        with strandline.open("guests") as journal:
            for name in "ann", "bob":
                journal.append(strandline.Event("guest.registered", "/desk", json.dumps({"email": name}), name))
            model["apply_new"](journal, db)
        assert db.execute("select email from emails").fetchall() == [("ann",), ("bob",)]

        subprocess.run(["strandline", "erase", "guests", "--tag", "ann", "--yes"], check=True)
        with strandline.open("guests") as journal:
            model["apply_new"](journal, db)
            catch_up(mailer["mailer"](journal), mailer["welcome"])
            states = [journal.read_state(fold["guests"].of(strandline.Query(tags=it)))[0] for it in ("ann", "bob")]
        assert db.execute("select email from emails").fetchall() == [("bob",)]
    assert sent == ["bob"]
    assert [state["email"] for state in states] == [None, "bob"]


@since_followers
@pytest.mark.usefixtures("writer")
def test_the_rescue_of_the_guide_stores_each_event_once_and_no_checkpoint(release, tmp_path):
    saved = subprocess.check_output(["strandline", "export", "followed"])
    with Served(tmp_path) as served, strandline.open(served.address, timeout=LONG) as journal:
        for _ in range(2):
            command = [sys.executable, guide(release, "rescue.py"), served.address, "0"]
            subprocess.run(command, input=saved, env=os.environ | {"no_proxy": "*"}, check=True)
        assert [event.type for event in journal.select()] == [INVOICE.type, "other", INVOICE.type, INVOICE.type]
