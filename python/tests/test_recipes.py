"""Checks what docs/recipes.md says about its Python programs, and about examples/archive.py."""

import json
import subprocess
import sys
import threading
from concurrent.futures import ThreadPoolExecutor
from datetime import datetime, timezone

import pytest
from guides import run, sale
from reader import ROOT, connected, page, programs, stated_output

import strandline
from strandline import Event, Query

PROGRAMS = programs(page("recipes.md"), "python")
NEW_SHAPE, BAD_EVENT, READ_MODEL, EARLIER, SAVED_STATE, _ = PROGRAMS
ARCHIVE_FILE = ROOT / "examples/archive.py"
ARCHIVE = ARCHIVE_FILE.read_text()
BOOKING = "from events import Order\nfrom sales import SoldOut, sell"
NAMES = ["new shape", "bad event", "read model", "earlier", "saved state", "archive"]


def definitions(program):
    """Runs a program up to its opening line."""
    return run(program.partition("with strandline.open")[0])


@pytest.mark.parametrize("program", PROGRAMS, ids=NAMES)
def test_only_the_opening_line_changes(program, served, capsys):
    run(connected(program, served.address))
    assert capsys.readouterr().out.splitlines() == stated_output(program)


def book(service, journal, request):
    """Two such orders fill the concert."""
    return service.sell(journal, service.Order(concert=9, customer=7, seats=50), request, by="clerk-3")


def stored_tickets(journal):
    return [json.loads(event.content)["ticket"] for event in journal.select()]


def test_simultaneous_retries_get_the_same_booking(journal):
    # Each instance of the service has its own cache.
    services = [definitions(BOOKING) for _ in range(4)] * 4
    requests = ["web/a"] * 8 + ["web/b"] * 8
    with ThreadPoolExecutor(16) as pool:
        ids = list(pool.map(book, services, [journal] * 16, requests))
    assert ids == [ids[0]] * 8 + [ids[8]] * 8
    assert ids[0] != ids[8]
    assert sorted([ids[0], ids[8]]) == sorted(stored_tickets(journal))
    with pytest.raises(services[0].SoldOut):
        book(services[0], journal, "web/c")


def test_an_outdated_cache_does_not_repeat_a_booking_id(journal):
    one, other = definitions(BOOKING), definitions(BOOKING)
    first = book(one, journal, "web/a")
    second = book(other, journal, "web/b")
    assert book(one, journal, "web/b") == second != first
    assert stored_tickets(journal) == [first, second]


def test_an_unknown_shape_fails(journal):
    journal.append([Event("ticket.sold.v3", "/shop", sale("a").data)])
    with pytest.raises(ValueError, match="the type is unknown"):
        journal.read_state(definitions(NEW_SHAPE).seats.of(Query()))


def test_only_the_listed_bad_event_is_skipped(journal):
    sold = definitions(BAD_EVENT).seats.of(Query())
    bad = Event("ticket.sold", "/shop", "[]")
    journal.append([sale("a"), bad])
    assert journal.read_state(sold)[0] == 1
    with pytest.raises(ValueError, match="cannot decode event 3"):
        journal.decide_on(sold, lambda _: [bad])
    journal.append([bad])
    with pytest.raises(ValueError, match="cannot decode event 3"):
        journal.read_state(sold)


def test_a_read_model_is_not_read_before_its_follower_has_the_write(journal):
    report = definitions(READ_MODEL).Report()
    assert report.read(journal, timeout=0) == 0
    journal.append([sale("a"), Event("mail.sent", "/shop", tags="concert:9"), sale("b")])
    with pytest.raises(TimeoutError):
        report.read(journal, timeout=0)
    follower = threading.Thread(target=report.follow, args=[journal])
    follower.start()
    assert report.read(journal, timeout=600) == 2
    journal.close()
    follower.join()


def test_a_failed_handler_leaves_the_read_model_behind(journal):
    report = definitions(READ_MODEL).Report()
    report.sold = None
    journal.append([sale("a")])
    with pytest.raises(TypeError):
        report.follow(journal)
    with pytest.raises(TimeoutError):
        report.read(journal, timeout=0)


def year(number):
    return datetime(number, 1, 1, tzinfo=timezone.utc)


def command(*arguments, lines=""):
    subprocess.run(["strandline", *map(str, arguments)], input=lines, text=True, check=True, capture_output=True)


def import_deposits(path, *batches):
    """Stores a deposit of 100 for each year and tag. Each list is an atomic batch."""
    with strandline.open(path / "draft") as draft:
        for batch in batches:
            draft.append([Event("deposited", "/bank", "100", tags) for _, *tags in batch])
    exported = subprocess.check_output(["strandline", "export", path / "draft"], text=True).splitlines()
    times = [year(number).isoformat() for batch in batches for number, *_ in batch]
    events = [json.loads(line) | {"time": time} for line, time in zip(exported, times, strict=True)]
    command("import", path / "bank", lines="".join(f"{json.dumps(event)}\n" for event in events))
    return path / "bank"


def test_the_events_of_one_call_have_the_same_time(journal):
    journal.append([Event("deposited", "/bank", "1")] * 5_000)
    assert len({event.time for event in journal.select()}) == 1


def test_an_earlier_state_has_no_event_after_a_later_one(tmp_path):
    batches = [(2001, "a"), (2001, "b")], [(2002, "a"), (2002, "a")], [(2005, "a")], [(2001, "a")]
    balance_before = definitions(EARLIER).balance_before
    with strandline.open(import_deposits(tmp_path, *batches)) as journal:
        balances = [balance_before(journal, "a", year(number)) for number in range(2001, 2007)]
    assert balances == [0, 100, 300, 300, 300, 500]


def test_a_saved_state_is_used_only_by_its_version_of_the_fold(journal):
    journal.append(Event("deposited", "/bank", "100", "a"))
    definitions(SAVED_STATE).save(journal, "a")
    journal.append(Event("deposited", "/bank", "5", "a"))

    doubling = SAVED_STATE.replace("+ int(", "+ 2 * int(")
    # With the same version, only the second deposit is folded.
    assert journal.read_state(definitions(doubling).balance_of(journal, "a"))[0] == 110
    assert journal.read_state(definitions(doubling.replace("v2", "v3")).balance_of(journal, "a"))[0] == 210


@pytest.mark.parametrize("change", ["restore", "erase"])
def test_a_saved_state_fits_after_a_restore_and_an_erasure(change, tmp_path):
    path = tmp_path / "bank"
    with strandline.open(path) as journal:
        for _ in range(2):
            journal.append(Event("deposited", "/bank", "100", "a"))
            definitions(SAVED_STATE).save(journal, "a")
    if change == "restore":
        command("restore", path, "--to", path := tmp_path / "restored", "--until", 4)
    else:
        command("erase", path, "--tag", "saved:a", "--yes")
    with strandline.open(path) as journal:
        assert journal.read_state(definitions(SAVED_STATE).balance_of(journal, "a"))[0] == 200


def test_balances_and_recent_requests_outlast_two_archives(tmp_path):
    recipe = run(ARCHIVE)
    old = [(2001, "account:idle", "request:a")], [(2001, "account:7", "request:b")]
    recent = [(2001, "account:7", "request:c"), (2003, "account:8", "request:c")], [(2001, "account:7", "request:d")]
    path = import_deposits(tmp_path, *old, *recent)
    with strandline.open(path) as journal:
        assert recipe.archive(journal, year(2002)) == 2
        assert recipe.archive(journal, year(2002)) is None
    command("compact", path, "--through", 2)

    with strandline.open(path) as journal:
        assert not recipe.Bank(journal).deposit("account:7", 100, "request:c")
        (last,) = recipe.Bank(journal).deposit("account:7", 5, "request:e")
        # This also trims the states that the first round has saved.
        assert recipe.archive(journal, year(9999)) == last
    command("compact", path, "--through", last)

    with strandline.open(path) as journal:
        bank = recipe.Bank(journal)
        assert bank.deposit("account:new", 1, "request:f")
        balances = [journal.read_state(bank.balance_of(f"account:{name}"))[0] for name in ("idle", 7, 8, "new")]
        assert balances == [100, 305, 100, 1]
        with pytest.raises(strandline.MissingEvents):
            run(ARCHIVE.replace("VERSION = 1", "VERSION = 2")).Bank(journal)


def test_the_commands_of_the_example_deposit_and_archive(tmp_path):
    path = import_deposits(tmp_path, [(2001, "account:7", "request:a")])

    def example(*arguments):
        return subprocess.check_output([sys.executable, ARCHIVE_FILE, path, *arguments], text=True).strip()

    assert example("deposit", "7", "500", "b") == "600"
    with pytest.raises(subprocess.CalledProcessError):
        example("archive", "--days", "-1")
    assert subprocess.call([sys.executable, ARCHIVE_FILE, tmp_path / "mistyped", "archive", "--days", "30"]) != 0
    assert not (tmp_path / "mistyped").exists()
    assert example("archive", "--days", "30") == "1"
    command("compact", path, "--through", 1)
    assert example("archive", "--days", "30") == "no further event is old enough"
    assert example("deposit", "7", "500", "b") == "600"


def test_the_bank_refuses_a_reused_id_and_counts_only_deposits(journal):
    recipe = run(ARCHIVE)
    bank = recipe.Bank(journal)
    journal.append(Event("mail.sent", "/bank", "1", ["account:7", "request:a"]))
    assert bank.deposit("account:7", 100, "request:a")
    assert not bank.deposit("account:7", 100, "request:a")
    for account, cents in ("account:7", 5), ("account:8", 100):
        with pytest.raises(recipe.ReusedRequestId):
            bank.deposit(account, cents, "request:a")
    assert journal.read_state(bank.balance_of("account:7"))[0] == 100
    assert journal.read_state(definitions(SAVED_STATE).balance_of(journal, "account:7"))[0] == 100
    assert definitions(EARLIER).balance_before(journal, "account:7", year(9999)) == 100


def test_an_archived_account_does_not_count_as_new_if_its_state_is_erased(tmp_path):
    recipe = run(ARCHIVE)
    path = import_deposits(tmp_path, [(2001, "account:7", "request:a")])
    with strandline.open(path) as journal:
        assert recipe.archive(journal, year(2002)) == 1
    command("erase", path, "--tag", "saved:account:7", "--yes")
    with strandline.open(path) as journal, pytest.raises(ValueError, match="event 2 is erased"):
        recipe.Bank(journal).deposit("account:7", 1, "request:b")


def test_deposits_between_the_steps_of_an_archive_are_kept(journal):
    recipe = run(ARCHIVE)
    writer = recipe.Bank(journal)
    accounts = []

    def deposit():
        accounts.append(f"account:{len(accounts)}")
        writer.deposit(accounts[-1], 1, f"request:own-{len(accounts)}")
        writer.deposit("account:busy", 1, f"request:busy-{len(accounts)}")

    class Interrupted:
        def __getattr__(self, call):
            deposit()
            return getattr(journal, call)

    for _ in range(2):
        assert recipe.archive(Interrupted(), year(9999))
    bank = recipe.Bank(journal)
    assert {journal.read_state(bank.balance_of(account))[0] for account in accounts} == {1}
    assert journal.read_state(bank.balance_of("account:busy"))[0] == len(accounts)
