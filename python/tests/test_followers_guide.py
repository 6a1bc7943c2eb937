"""Follows docs/followers.md with its programs in their own processes."""

import json
import os
import signal
import socket
import sys

import pytest
from guides import registration, sale, save_modules
from mailers import LONG, checkpoints, place_of, until
from reader import Reader, connected, page, programs, replace_once
from servers import Processes, fetch
from test_erasure_guide import block, shell

import strandline

GUIDE = page("followers.md")
MAILER = block("mailer.py", "followers.md")

# It stands for a mail provider. A file makes it reject a mail, or hang in its first attempt until the file is gone.
MAIL = """
import os, time
class Rejected(Exception):
    pass
def send(to, idempotency_key):
    if os.path.exists(f"reject-{idempotency_key}"):
        raise Rejected(to)
    with open("sent", "a+") as sent:
        sent.seek(0)
        is_first_attempt = idempotency_key not in sent.read()
        print(idempotency_key, file=sent)
    while is_first_attempt and os.path.exists(f"hang-{idempotency_key}"):
        time.sleep(0.01)
"""

# It stands for a web framework.
APPLICATION = """
from service import lifespan
async def app(scope, receive, send):
    await receive()
    if scope["type"] == "http":
        await send({"type": "http.response.start", "status": 200, "headers": [(b"content-length", b"2")]})
        await send({"type": "http.response.body", "body": b"ok"})
        return
    phase = "startup"
    try:
        async with lifespan(app):
            await send({"type": "lifespan.startup.complete"})
            await receive()
            phase = "shutdown"
            open("shutting-down", "w").close()
    except Exception as error:
        await send({"type": f"lifespan.{phase}.failed", "message": str(error)})
    else:
        await send({"type": "lifespan.shutdown.complete"})
"""


class Shop(Processes):
    """A folder with the modules of the guide. The journal is open only during a call, so that commands can lock it."""

    def __init__(self, folder):
        super().__init__()
        self.folder = folder
        self.store = folder / "tickets"
        (folder / "sent").touch()
        (folder / "log").touch()
        (folder / "mail.py").write_text(MAIL)
        save_modules(folder)

    def open(self):
        return strandline.open(self.store, timeout=600)

    def append(self, *events):
        """Appends one atomic batch."""
        with self.open() as journal:
            journal.append(events)

    def python(self, *arguments, **options):
        log = self.enter_context((self.folder / "log").open("a"))
        return self.run(sys.executable, *arguments, cwd=self.folder, stderr=log, **options)

    def start(self, program):
        return self.python("-c", program)

    def serve(self, service):
        """Returns gunicorn and its address."""
        (self.folder / "service.py").write_text(service)
        (self.folder / "application.py").write_text(APPLICATION)
        with socket.create_server(("127.0.0.1", 0)) as listener:
            flags = ["--worker-class=asgi", f"--bind=fd://{listener.fileno()}", "--no-control-socket", "--timeout=0"]
            options = {"pass_fds": [listener.fileno()], "start_new_session": True}
            server = self.python("-m", "gunicorn", *flags, "application:app", **options)
            self.callback(kill_with_workers, server)
            return server, f"http://127.0.0.1:{listener.getsockname()[1]}"

    def log(self):
        return (self.folder / "log").read_text()

    def sent(self):
        return (self.folder / "sent").read_text().split()

    def stop_after(self, key, process):
        until(lambda: key in self.sent())
        process.terminate()
        assert process.wait(LONG) == 0, self.log()

    def tags_of(self, kind):
        with self.open() as journal:
            return [tag for event in journal.select(type=kind) for tag in event.tags]

    def place(self):
        with self.open() as journal:
            return place_of(journal) if checkpoints(journal) else None


def kill_with_workers(server):
    if server.poll() is None:
        os.killpg(server.pid, signal.SIGKILL)


@pytest.fixture
def shop(tmp_path):
    with Shop(tmp_path) as shop:
        yield shop


def customer(number):
    return registration(number, f"{number}@example.org")


def tickets(*numbers):
    """Returns the sales, and then the registration of their customer, so that ticket 1 can be event 1."""
    return [*map(sale, numbers), customer(7)]


def test_the_mailer_has_ten_lines_and_outlasts_a_replica(shop):
    assert len(MAILER.splitlines()) <= 10
    (shop.folder / "hang-ticket-2").touch()
    program = replace_once("checkpoint_every=1", "checkpoint_every=1, patience=1", MAILER)
    shop.append(*tickets(1, 2, 3))
    first = shop.start(program)
    until(lambda: "ticket-2" in shop.sent())
    second = shop.start(program)
    first.kill()

    shop.stop_after("ticket-3", second)
    assert shop.sent() == ["ticket-1", "ticket-2", "ticket-2", "ticket-3"]
    assert shop.tags_of("mail.sent") == ["cause:ticket-1", "cause:ticket-2", "cause:ticket-3"]


def test_a_service_finishes_its_mail_and_releases_the_name_at_shutdown(shop):
    (hang := shop.folder / "hang-ticket-1").touch()
    shop.append(*tickets(1, 2))
    server, address = shop.serve(block("service.py", "followers.md"))
    until(shop.sent)
    assert fetch(address) == b"ok"

    server.terminate()
    until((shop.folder / "shutting-down").exists)
    hang.unlink()
    assert server.wait(LONG) == 0
    assert shop.place()[0] == "released"
    assert shop.tags_of("mail.sent") == [f"cause:{key}" for key in shop.sent()]
    assert "has ended" not in shop.log()


def test_a_service_ends_with_its_follower(shop, alone, command):
    shop.store = alone.address
    shop.append(*tickets(1))
    server, address = shop.serve(connected(block("service.py", "followers.md"), alone.address))
    until(lambda: shop.tags_of("mail.sent"))
    assert fetch(address) == b"ok"

    command("followers", alone.address, "--retire", "mailer")
    assert server.wait(LONG) != 0
    assert "a run of the follower mailer has ended" in shop.log()


def test_a_deployment_adds_a_type_and_repeats_no_mail(shop):
    def changed(code, diff):
        old, new = ("".join(line[1:] for line in diff.splitlines(True) if line[0] == sign) for sign in "-+")
        assert old in code
        return code.replace(old, new)

    shop.append(*tickets(1))
    shop.stop_after("ticket-1", shop.start(MAILER))
    shop.append(customer(8), sale(3))
    handler_diff, query_diff = programs(GUIDE, "diff")
    (shop.folder / "handlers.py").write_text(changed(block("handlers.py", "followers.md"), handler_diff))
    new_mailer = changed(MAILER, query_diff)
    assert shop.start(new_mailer).wait(LONG) == 1
    assert "--move mailer" in shop.log()

    reader = Reader(shop.folder)
    shop.callback(reader.close)
    (move,) = programs(GUIDE, "console")
    reader.follow(f"```console\n{move}```")
    shop.stop_after("ticket-3", shop.start(new_mailer))
    assert shop.sent() == ["ticket-1", "welcome-8", "ticket-3"]


def test_the_parallel_mailer_continues_beside_a_slow_mail(shop):
    (hang := shop.folder / "hang-ticket-1").touch()
    shop.append(sale(1), sale(2), sale(3, customer=8), customer(7), customer(8))
    mailer = shop.start(block("parallel.py", "followers.md"))
    until(lambda: {"ticket-1", "ticket-3"} <= set(shop.sent()))
    assert "ticket-2" not in shop.sent()

    hang.unlink()
    shop.stop_after("ticket-2", mailer)
    assert shop.tags_of("mail.sent") == ["cause:ticket-1", "cause:ticket-2", "cause:ticket-3"]


def test_the_deadline_ends_only_an_unpaid_reservation(shop):
    steps = [("made", 1), ("made", 2), ("paid", 1)]
    shop.append(*(strandline.Event(f"reservation.{step}", "/shop", tags=[f"reservation:{n}"]) for step, n in steps))
    deadline = shop.start(replace_once(r"15 \* 60", "0.2", block("deadline.py", "followers.md")))
    until(lambda: shop.tags_of("reservation.expired"))
    deadline.terminate()
    assert deadline.wait(LONG) == 0, shop.log()
    assert shop.tags_of("reservation.expired") == ["reservation:2"]


def test_an_event_is_set_aside_and_sent_later(shop):
    (reject := shop.folder / "reject-ticket-2").touch()
    shop.append(*tickets(1, 2, 3))
    assert "`attempts=10, set_aside=set_aside`" in GUIDE
    options = "checkpoint_every=1, attempts=2, set_aside=set_aside"
    mailer = "from aside import set_aside\n" + replace_once("checkpoint_every=1", options, MAILER)
    shop.stop_after("ticket-3", shop.start(mailer))
    assert shop.tags_of("mail.set_aside") == ["cause:ticket-2"]

    reject.unlink()
    shop.stop_after("ticket-2", shop.start(block("retry.py", "followers.md")))
    assert shop.sent() == ["ticket-1", "ticket-3", "ticket-2"]
    assert shop.tags_of("mail.sent") == ["cause:ticket-1", "cause:ticket-3", "cause:ticket-2"]


def fail_on_the_second_ticket(shop):
    (shop.folder / "reject-ticket-2").touch()
    mailer = shop.start(MAILER)
    until(lambda: "the handler has failed on event 2" in shop.log())
    return mailer


def test_an_operator_skips_one_event_of_a_batch_after_stopping_the_mailer(shop):
    shop.append(*tickets(1, 2, 3))
    mailer = fail_on_the_second_ticket(shop)
    skip = 'strandline followers "$DATA" --move mailer --through 2'
    assert "stop that program" in shell(skip, 2, DATA=shop.store)

    shop.stop_after("ticket-1", mailer)
    shell(skip, DATA=shop.store)
    shop.stop_after("ticket-3", shop.start(MAILER))
    assert shop.sent() == ["ticket-1", "ticket-3"]


def test_a_checkpoint_has_the_lowest_version_that_can_state_its_place(shop):
    def version():
        return json.loads(shell(block("Newest checkpoint", "upgrading.md"), DATA=shop.store, NAME="mailer"))["version"]

    def move(through, code=0):
        return shell(f'strandline followers "$DATA" --move mailer --through {through}', code, DATA=shop.store)

    shop.append(*tickets(1, 2))
    shop.stop_after("ticket-1", fail_on_the_second_ticket(shop))
    move(2)
    mailer = shop.start(replace_once(", checkpoint_every=1", "", MAILER))
    until(lambda: shop.place() == ("held", 2))
    shop.stop_after("ticket-1", mailer)
    assert version() == 2

    assert "its last event, which is 3" in move(2, code=None)
    move(3)
    assert version() == 1
