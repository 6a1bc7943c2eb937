"""Moves a system of the library `eventsourcing` with examples/move.py."""

import pytest
from eventsourcing.application import Application
from eventsourcing.domain import Aggregate
from eventsourcing.system import ProcessApplication, SingleThreadedRunner, System
from guides import run

move = run("from move import move").move


class Orders(Application):
    pass


class Billing(ProcessApplication):
    def policy(self, event, processing):
        processing.collect_events(Aggregate())


class Mailer(Billing):
    pass


SHOP = System([[Orders, Billing, Mailer]])
STRANDLINE = {"PERSISTENCE_MODULE": "strandline.eventsourcing", "STRANDLINE_PATH": "data"}


@pytest.fixture(autouse=True)
def empty_folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


def sqlite(prefix):
    files = {f"{name.upper()}_SQLITE_DBNAME": f"{prefix}-{name}.db" for name in SHOP.nodes}
    return {"PERSISTENCE_MODULE": "eventsourcing.sqlite", **files}


def order(settings, count):
    """Returns the number of all mails."""
    with SingleThreadedRunner(SHOP, settings) as runner:
        runner.get(Orders).save(*(Aggregate() for _ in range(count)))
        return len(runner.get(Mailer).recorder.select_notifications(1, 1_000))


@pytest.mark.parametrize("count", [10, 101])
def test_followers_neither_skip_nor_repeat_events_after_a_move_in_either_direction(count, tmp_path):
    assert order(sqlite("old"), count) == count
    move(SHOP, sqlite("old"), STRANDLINE)
    assert list(tmp_path.glob("data/*.manifest"))
    assert order(STRANDLINE, count) == 2 * count
    move(SHOP, STRANDLINE, sqlite("new"))
    assert order(sqlite("new"), count) == 3 * count


def test_nothing_is_copied_if_one_application_of_the_new_store_has_events():
    order(sqlite("old"), 1)
    with Orders(STRANDLINE) as orders:
        orders.save(Aggregate())
    with pytest.raises(ValueError, match="already has events of Orders"):
        move(SHOP, sqlite("old"), STRANDLINE)
    with Billing(STRANDLINE) as billing:
        assert not billing.recorder.max_notification_id()


@pytest.mark.parametrize("name", ["Orders", "Billing", "Mailer"])
def test_a_mistyped_file_of_the_old_store_is_refused_unless_it_is_named_as_empty(name, tmp_path):
    order(sqlite("old"), 1)
    mistyped = sqlite("old") | {f"{name.upper()}_SQLITE_DBNAME": "mistyped.db"}
    with pytest.raises(ValueError, match=f"has nothing of {name}"):
        move(SHOP, mistyped, STRANDLINE)
    assert not (tmp_path / "data").exists()
    move(SHOP, mistyped, STRANDLINE, empty=[name])
    assert list(tmp_path.glob("data/*.manifest"))


def test_a_new_store_in_memory_is_refused():
    order(sqlite("old"), 1)
    with pytest.raises(ValueError, match="only in memory"):
        move(SHOP, sqlite("old"), {"STRANDLINE_PATH": "data"})
