"""Named followers in processes that are killed, stopped and interrupted."""

import signal
import sys

import pytest
from mailers import (
    DAY,
    INVOICE,
    LONG,
    catch_up,
    checkpoints,
    invoices,
    mailed,
    mailer_of,
    place_of,
    running,
    send,
    until,
)
from servers import Processes

import strandline

# It prints the number of each invoice, and then waits for a line.
HALTING = """
    import select

    def send(invoice):
        print(invoice.seq)
        # Python would miss a signal that arrives just before a wait without a timeout.
        while not select.select([0], [], [], 0.1)[0]:
            pass
        os.read(0, 1)
        return Event("mail.sent", "/halting", str(invoice.seq))

    mailer = journal.named_follower("mailer", type="invoice.issued", patience={patience})
    signal.signal(signal.SIGTERM, lambda *_: mailer.close())
    try:
        mailer.run(send)
    except KeyboardInterrupt:
        print("interrupted")
    else:
        print("closed")
"""
PYTHON_MAILER = """
import sys, strandline
mailer = strandline.open(sys.argv[1], timeout=600).named_follower("mailer", type="invoice.issued", patience=0.5)
mailer.run(lambda invoice: strandline.Event("mail.sent", "/python", str(invoice.seq)))
"""


def proceed(process):
    print(file=process.stdin, flush=True)


@pytest.mark.parametrize("stop", [signal.SIGKILL, signal.SIGSTOP], ids=lambda it: it.name)
def test_a_standby_takes_over_and_no_mail_is_stored_twice(journal, spawn, caplog, stop):
    journal.append([INVOICE] * 2)
    holder = spawn(HALTING.format(patience=0.5))
    assert holder.stdout.readline() == "1\n"
    holder.send_signal(stop)
    catch_up(mailer_of(journal, patience=0.5), send)
    assert f":{holder.pid}:" in caplog.text
    if stop == signal.SIGSTOP:
        holder.send_signal(signal.SIGCONT)
        holder.terminate()
        assert holder.communicate("\n\n", LONG)[0].endswith("closed\n")
    assert mailed(journal) == [1, 2]
    assert not journal.select(source="/halting")


@pytest.mark.parametrize(
    ("stop", "is_idle", "output"),
    [(signal.SIGINT, False, "interrupted"), (signal.SIGINT, True, "interrupted"), (signal.SIGTERM, True, "closed")],
    ids=["ctrl-c in the handler", "ctrl-c", "close"],
)
def test_a_signal_releases_the_name(journal, spawn, stop, is_idle, output):
    for _ in range(2):
        journal.append(INVOICE)
    holder = spawn(HALTING.format(patience=86_400))
    proceed(holder)
    assert [holder.stdout.readline() for _ in range(2)] == ["1\n", "2\n"]
    if is_idle:
        proceed(holder)
        assert mailer_of(journal).wait_caught_up(LONG)
    holder.send_signal(stop)
    assert holder.stdout.readline() == f"{output}\n"
    assert place_of(journal)[0] == "released"
    assert mailed(journal) == ([1, 2] if is_idle else [1])


def test_a_follower_continues_when_the_owner_changes(path, spawn):
    first = spawn()
    # This guest competes for the directory as soon as the first owner has ended.
    second = spawn("list(journal.follow())")
    with strandline.open(path, timeout=600) as journal, running(mailer := mailer_of(journal), send):
        for owner in first, second:
            journal.append(INVOICE)
            assert mailer.wait_caught_up(LONG)
            owner.kill()
            owner.wait()
        journal.append(INVOICE)
        assert mailer.wait_caught_up(LONG)
        assert mailed(journal) == invoices(journal)
        assert len({it["holder"] for it in checkpoints(journal)}) == 1


def test_rust_and_python_share_a_name_while_they_and_the_nodes_are_killed(served):
    commands = {
        "/rust": ["strandline-test-client", "named", served.address, "600"],
        "/python": [sys.executable, "-c", PYTHON_MAILER, served.address],
    }

    def issue():
        for batch in [INVOICE], [INVOICE] * 3, [INVOICE], [INVOICE]:
            journal.append(batch)

    def has_mailed(source, after):
        assert all(instance.poll() is None for instance in instances.values())
        if mailer.wait_caught_up(0):
            issue()
        return journal.select(source=source, after=after, limit=1)

    with Processes() as processes, strandline.open(served.address, timeout=600) as journal:
        mailer = mailer_of(journal)
        instances = {source: processes.run(*command) for source, command in commands.items()}
        for turn in range(6):
            victim, survivor = sorted(commands, reverse=turn % 2 == 1)
            node = turn % len(served.directories)
            issue()
            served.kill(node)
            served.start(node)
            issue()
            instances.pop(victim).kill()
            (after,) = journal.append(INVOICE)
            until(lambda survivor=survivor, after=after: has_mailed(survivor, after))
            instances[victim] = processes.run(*commands[victim])

        assert mailer.wait_caught_up(LONG)
        assert mailed(journal) == invoices(journal)


@pytest.mark.skipif(sys.platform != "linux", reason="other systems cannot see a former owner")
@pytest.mark.parametrize("options", ["", "shared=False"])
def test_the_follower_of_a_killed_owner_is_replaced_at_once(path, spawn, options):
    owner = spawn(f"    journal.append(Event('invoice.issued', '/s')){HALTING.format(patience=DAY)}", options)
    assert owner.stdout.readline() == "1\n"
    owner.kill()
    owner.wait()
    with strandline.open(path) as journal:
        catch_up(mailer_of(journal), send)
        assert mailed(journal) == [1]


def assert_stands_by(journal):
    mailer = mailer_of(journal)
    with running(mailer, send):
        assert not mailer.wait_caught_up(1)


def test_a_guest_keeps_its_name_if_the_owner_is_killed(path, spawn):
    owner = spawn("journal.append(Event('invoice.issued', '/s')); print('ready'); sys.stdin.read()")
    assert owner.stdout.readline() == "ready\n"
    guest = spawn(HALTING.format(patience=DAY))
    assert guest.stdout.readline() == "1\n"
    owner.kill()
    owner.wait()
    with strandline.open(path) as journal:
        assert_stands_by(journal)


def test_an_owner_keeps_its_name_if_a_fork_has_cost_it_the_lock(path, spawn):
    forking = spawn(f"""
        def fork(_):
            if not os.fork():
                os._exit(0)
            print("forked")
            sys.stdin.read()

        journal.append(Event("invoice.issued", "/s"))
        journal.named_follower("mailer", type="invoice.issued", patience={DAY}).run(fork)
    """)
    assert forking.stdout.readline() == "forked\n"
    with strandline.open(path, shared=False) as journal:
        assert_stands_by(journal)
