"""Checks what docs/recipes.md says about its Python programs."""

import threading
from concurrent.futures import ThreadPoolExecutor
from types import SimpleNamespace

import pytest
from reader import connected, page, programs, stated_output

from strandline import Event, Query

PROGRAMS = programs(page("recipes.md"), "python")
BOOKING, NEW_SHAPE, BAD_EVENT, READ_MODEL = PROGRAMS


def definitions(program):
    """Runs a program up to its opening line."""
    names = {}
    exec(program.partition("with strandline.open")[0], names)  # noqa: S102
    return SimpleNamespace(**names)


@pytest.mark.parametrize("program", PROGRAMS, ids=["booking", "new shape", "bad event", "read model"])
def test_only_the_opening_line_changes(program, served, capsys):
    exec(connected(program, served.address), {})  # noqa: S102
    assert capsys.readouterr().out.splitlines() == stated_output(program)


def test_simultaneous_retries_get_the_same_booking(journal):
    # Each instance of the service has its own cache.
    services = [definitions(BOOKING) for _ in range(4)] * 4
    requests = ["request:a"] * 8 + ["request:b"] * 8
    with ThreadPoolExecutor(16) as pool:
        ids = list(pool.map(lambda service, request: service.book(journal, "concert:9", request), services, requests))
    assert ids == [ids[0]] * 8 + [ids[8]] * 8
    assert {ids[0], ids[8]} == {"concert:9/1", "concert:9/2"}
    assert len(journal.select()) == 2
    with pytest.raises(ValueError, match="sold out"):
        services[0].book(journal, "concert:9", "request:c")


def test_an_outdated_cache_does_not_repeat_a_booking_id(journal):
    one, other = definitions(BOOKING), definitions(BOOKING)
    assert one.book(journal, "concert:9", "request:a") == "concert:9/1"
    assert other.book(journal, "concert:9", "request:b") == "concert:9/2"
    assert one.book(journal, "concert:9", "request:b") == "concert:9/2"


def test_an_unknown_shape_fails(journal):
    journal.append([Event("deposited.v3", "/bank", "{}")])
    with pytest.raises(ValueError, match="unknown type"):
        journal.read_state(definitions(NEW_SHAPE).balances.of(Query()))


def test_only_the_listed_bad_event_is_skipped(journal):
    balance = definitions(BAD_EVENT).balances.of(Query())
    bad = Event("deposited", "/bank", "[]")
    journal.append([Event("deposited", "/bank", '{"cents":1}'), bad])
    assert journal.read_state(balance)[0] == 1
    with pytest.raises(TypeError):
        journal.decide_on(balance, lambda _: [bad])
    journal.append([bad])
    with pytest.raises(TypeError):
        journal.read_state(balance)


def test_a_read_model_is_not_read_before_its_follower_has_the_write(journal):
    report = definitions(READ_MODEL).Report()
    assert report.read(journal, timeout=0) == 0
    journal.append([Event("sold", "/shop", tags="concert:9")] * 2)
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
    journal.append([Event("sold", "/shop", tags="concert:9")])
    with pytest.raises(TypeError):
        report.follow(journal)
    with pytest.raises(TimeoutError):
        report.read(journal, timeout=0)
