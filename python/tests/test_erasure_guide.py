"""Follows docs/erasure.md in a directory and on a server. python/deployments follows its other parts."""

import contextlib
import json
import os
import re
import subprocess
import sys
import textwrap
import threading
from concurrent.futures import ThreadPoolExecutor
from types import SimpleNamespace

from guides import registration, run, sale
from read_model import catch_up
from reader import page
from servers import Served

import strandline
from strandline import Query

SECRET = "ann@example.org"
KEPT = "bob@example.org"
ANN = Query(tags="customer:7")
SAVED = "select position from progress"
CLOUD_EVENT = {
    "specversion": "1.0",
    "id": "1",
    "source": "/desk",
    "type": "customer.registered",
    "strandlinetags": "customer:7",
    "data": {"customer": 7, "email": SECRET},
}


def block(title, name="erasure.md"):
    (found,) = re.findall(rf"```\w+\n *# {re.escape(title)}\n(.*?)```", page(name), re.DOTALL)
    return textwrap.dedent(found)


def program(name):
    return run(block(name))


def shell(script, code=0, **variables):
    """Returns the output of a script, including its errors."""
    options = {"stdout": subprocess.PIPE, "stderr": subprocess.STDOUT, "text": True}
    done = subprocess.run(["sh", "-ec", script], env=os.environ | variables, check=False, **options)
    assert code in (None, done.returncode), done.stdout
    return done.stdout


def holders(folder, text=SECRET):
    """Returns the entries of a folder that have the text in any file."""
    found = set()
    for parent, _, names in os.walk(folder):
        for file in (folder / parent / name for name in names):
            # A running server can remove a file.
            with contextlib.suppress(FileNotFoundError):
                if file.is_file() and text.encode() in file.read_bytes():
                    found.add(file.relative_to(folder).parts[0])
    return found


def fill(journal):
    for customer, email in (7, SECRET), (8, KEPT):
        journal.append(registration(customer, email))
        journal.append(sale(customer, customer=customer, seats=40))


def publish_cloud_event(address):
    command = ["strandline", "pub", address, "--ack"]
    return int(subprocess.check_output(command, input=json.dumps(CLOUD_EVENT), text=True).splitlines()[0])


def receive(address, *flags):
    """Returns the next event of a durable subscriber."""
    command = ["strandline", "sub", address, "--durable", "audit", "--limit", "1", *flags]
    return json.loads(subprocess.check_output(command))


@contextlib.contextmanager
def running_clients(served):
    """Stores five events, and checks that a client of each node continues after the erasure of the first and last."""
    state = program("customers.py").customers.of(ANN)
    with contextlib.ExitStack() as stack:
        clients = [stack.enter_context(strandline.open(address, timeout=600)) for address in served.addresses]
        fill(clients[0])
        assert publish_cloud_event(served.address) == 5
        assert receive(served.address, "--after", "3")["sequence"] == 4
        positions = {event.seq: event.position for event in clients[0].select()}
        for client in clients:
            assert client.read_state(state)[0] == (SECRET, 40)

        yield

        for client, address in zip(clients, served.addresses):
            assert publish_cloud_event(address) == 5
            assert [event.seq for event in client.select() if event.is_erased] == [1, 5]
            fresh = program("customers.py").customers.of(ANN)
            assert client.read_state(state)[0] == client.read_state(fresh)[0] == (None, 40)
            for seq, position in positions.items():
                assert [event.seq for event in client.select(after=position)] == list(range(seq + 1, 7))
        received = receive(served.addresses[-1])
        assert (received["sequence"], received["event"]["strandlineerased"]) == (5, True)
        for client in clients:
            client.decide_on(state, lambda _: [sale("later")])
        assert clients[0].read_state(state)[0][1] == 40 + len(clients)


def test_the_secret_leaves_the_directory_its_backup_and_the_read_model(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("DATA", "data")
    model = program("addresses.py")

    def close_when_modelled(journal):
        with journal, contextlib.closing(model.open_model()) as db:
            journal.wait_for_read_model(model.QUERY, lambda: db.execute(SAVED).fetchone()[0], 600)

    def modelled():
        with strandline.open("data") as journal, contextlib.closing(model.open_model()) as db:
            closing = threading.Thread(target=close_when_modelled, args=[journal])
            closing.start()
            model.keep_up(journal, db)
            closing.join()
            return db.execute("select email from emails").fetchall()

    with strandline.open("data") as journal:
        fill(journal)
        assert "to erase: 1 event" in shell(block("Preview"))
        assert "stop it first" in shell(block("Erase"), 2)
    assert modelled() == [(SECRET,), (KEPT,)]
    for copy in "copy", "older":
        shell(block("Back up"), COPY=copy)
    assert holders(tmp_path) == {"data", "copy", "older", "addresses.db"}

    shell(block("Erase"))
    shell(block("Back up"), COPY="copy")
    assert modelled() == [(KEPT,)]
    assert holders(tmp_path) == {"older"}
    (tmp_path / "addresses.db").unlink()
    assert modelled() == [(KEPT,)]
    with strandline.open("data") as journal:
        assert journal.read_state(program("customers.py").customers.of(ANN))[0] == (None, 40)

    shell("strandline restore older --to restored")
    assert holders(tmp_path) == {"older", "restored"}
    shell(block("Erase"), DATA="restored")
    assert holders(tmp_path) == {"older"}


def test_the_read_model_learns_of_archived_events_and_ignores_a_forwarded_notice(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    model = program("addresses.py")
    with strandline.open("data") as journal:
        fill(journal)
    forwarded = {**CLOUD_EVENT, "type": model.NOTICE, "source": "strandline", "data": {"events": [3]}}
    shell("strandline backup data --to archive")
    shell(block("Erase"), DATA="archive")

    with strandline.open("data") as journal, contextlib.closing(model.open_model()) as db:
        # Only an earlier release has accepted such an event from a program.
        journal._store.append([(model.NOTICE, "strandline", json.dumps(forwarded).encode(), (), 1)], None)
        catch_up(journal, model.QUERY, db, model.apply_batch)
        assert db.execute("select email from emails").fetchall() == [(SECRET,), (KEPT,)]
        with strandline.open("archive", read_only=True) as archive:
            model.apply_archived(archive, db)
        assert db.execute("select email from emails").fetchall() == [(KEPT,)]
    assert holders(tmp_path) == {"data"}


def test_the_mailer_skips_an_erased_customer(tmp_path, monkeypatch):
    sent = set()
    monkeypatch.setitem(sys.modules, "mail", SimpleNamespace(send=lambda to, idempotency_key: sent.add(to)))
    guide = run("from handlers import send")
    with strandline.open(tmp_path) as journal:
        fill(journal)
    shell(block("Erase"), DATA=tmp_path)

    with strandline.open(tmp_path, timeout=600) as journal, ThreadPoolExecutor() as pool:
        with contextlib.closing(journal.named_follower("mailer", type="ticket.sold", checkpoint_every=1)) as mailer:
            running = pool.submit(mailer.run, lambda event: guide.send(journal, event))
            assert mailer.wait_caught_up(600)
        running.result()
    assert sent == {KEPT}


def test_the_clients_of_a_server_continue(tmp_path):
    with Served(tmp_path) as served, running_clients(served):
        (data,) = served.directories
        assert holders(data)
        assert "to erase: 2 events" in shell(block("Preview"), DATA=data)
        served.processes[0].terminate()
        served.processes[0].wait()
        shell(block("Erase"), DATA=data)
        served.start()
    assert not holders(tmp_path)


def test_an_update_names_the_files_that_only_the_backup_has(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("DATA", "data")
    monkeypatch.setenv("COPY", "copy")
    with strandline.open("data") as journal:
        fill(journal)
    shell(block("Back up"))
    segment = max(tmp_path.glob("copy/event-journal-*.seg"))
    stray = segment.with_suffix(".seg.bak")
    stray.write_bytes(segment.read_bytes())

    shell(block("Erase"))
    assert stray.name in shell(block("Back up"), 1)
    stray.unlink()
    shell(block("Back up"))
    assert not holders(tmp_path)
