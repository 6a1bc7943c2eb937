"""The module and the command `strandline`, which must be on the PATH, on the same directory."""

import json
from importlib.metadata import version

import pytest

import strandline
from strandline import Condition, Event, Query

pytestmark = pytest.mark.directory

EVENT = Event("sold", "/shop", '{"n":1}', "seat")


def test_both_have_one_version(command):
    assert command("--version").decode().split() == ["strandline", version("strandline")]


def test_each_reads_the_events_of_the_other(journal, path, command):
    journal.append([EVENT] * 2)
    command("verify", path)
    assert json.loads(command("cat", path).splitlines()[0])["tags"] == ["seat"]
    command("import", path.parent / "copy", input=command("export", path))
    with strandline.open(path.parent / "copy") as copy:
        assert [(e.data, e.tags, e.time) for e in copy.select()] == [(e.data, e.tags, e.time) for e in journal.select()]


def test_a_position_from_before_a_restore_is_refused(journal, path, command):
    journal.append(EVENT)
    command("backup", path, "--to", path.parent / "backup")
    journal.append(EVENT)
    kept, replaced = (event.position for event in journal.select())
    command("restore", path.parent / "backup", "--to", path.parent / "restored")
    with strandline.open(path.parent / "restored") as restored:
        restored.append(EVENT)
        assert len(restored.select(after=kept)) == 1
        for call in (
            lambda: restored.select(after=replaced),
            lambda: restored.select(after=3, limit=0),
            lambda: next(restored.follow(after=replaced, timeout=0)),
            lambda: restored.append(EVENT, Condition(Query(), replaced)),
        ):
            with pytest.raises(strandline.StalePosition):
                call()


def test_damage_is_refused_and_lost_events_are_never_skipped(path, command):
    with strandline.open(path) as journal:
        for data in "first", "second", "third":
            journal.append(Event("t", "/s", data))
    (segment,) = (file for file in path.iterdir() if b"second" in file.read_bytes())
    segment.write_bytes(segment.read_bytes().replace(b"second", b"broken"))
    with pytest.raises(strandline.Corrupt):
        strandline.open(path)
    command("salvage", path, "--to", path.parent / "saved", code=1)
    with strandline.open(path.parent / "saved") as saved:
        for events in iter(saved.select()), saved.follow(timeout=0):
            assert next(events).data == b"first"
            with pytest.raises(strandline.MissingEvents):
                next(events)
        with pytest.raises(strandline.MissingEvents):
            saved.decide(Query(), lambda _: EVENT)


def test_only_the_time_of_an_event_fails_if_it_is_out_of_range(path, command):
    line = {"sequence": 1, "time": None, "time_ms": 18 * 10**14, "domain": 1, "type": "t", "source": "/s", "text": ""}
    command("import", path, input=json.dumps(line).encode() + b"\n")
    kept = strandline.States([], lambda events, event: [*events, event]).of(Query())
    with strandline.open(path) as journal:
        (event,) = journal.select()
        assert journal.read_state(kept)[0] == [event] == list(journal.follow(timeout=0))
        assert journal.decide_on(kept, lambda events: events) == range(2, 3)
    assert "seq=1" in repr(event)
    with pytest.raises(OverflowError, match="event 1 is 1800000000000000 milliseconds"):
        _ = event.time
