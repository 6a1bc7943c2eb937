"""An owner, a guest, a read-only handle and a server select the same events and positions, and refuse alike."""

import itertools
import shutil
import struct
import zlib

import pytest
from servers import Served
from shop import OTHER, SEAT, sell, sold

import strandline
from strandline import Condition, Query

# The numbers of the seats are 1, 3 to 5, 8, 9 and 11.
BATCHES = [[sell(1), OTHER, sell(3)], [sell(4)], [sell(5), OTHER, OTHER, sell(8), sell(9), OTHER], [sell(11)]]
FOREIGN = "3@0123456789abcdef"


def outcome(journal, query, **options):
    try:
        selection = journal.select(query, **options)
        events = [(event.seq, event.position, event.tags, event.continues_batch) for event in selection]
    except strandline.Error as error:
        return type(error)
    return events, selection.position


def outcomes(journal, position):
    afters = [0, 1, 4, 8, 12, 13, position, FOREIGN]
    cases = itertools.product([SEAT, Query()], afters, [None, 0, 3, 9, 99], [None, 0, 1, 4], [False, True])
    found = {}
    for query, after, before, limit, backwards in cases:
        options = {"after": after, "before": before, "limit": limit, "backwards": backwards}
        found[f"{query} {options}"] = outcome(journal, query, **options)
    return found


@pytest.mark.parametrize("trimmed", [0, 4])
def test_every_place_selects_the_same(path, tmp_path, spawn, command, trimmed):
    with strandline.open(path) as journal:
        for batch in BATCHES:
            journal.append(batch)
        journal.append(OTHER)
        position = journal.select(before=6).position
    if trimmed:
        command("compact", path, "--through", str(trimmed))

    with strandline.open(path, read_only=True) as reader:
        expected = outcomes(reader, position)
    assert strandline.StalePosition in expected.values()
    assert (strandline.MissingEvents in expected.values()) == bool(trimmed)

    with strandline.open(path) as owner:
        assert outcomes(owner, position) == expected
    shutil.copytree(path, tmp_path / "node-0")
    spawn()
    with strandline.open(path) as guest:
        assert outcomes(guest, position) == expected
    with Served(tmp_path) as served, strandline.open(served.address) as client:
        assert outcomes(client, position) == expected


@pytest.mark.parametrize("read_only", [False, True])
def test_a_directory_names_the_remedy_for_the_position_of_a_cluster(path, read_only):
    with strandline.open(path) as journal:
        journal.append(OTHER)
    refusal = pytest.raises(strandline.StalePosition, match="from a different journal")
    with strandline.open(path, read_only=read_only) as journal, refusal:
        journal.select(after="1@c0de000000000001")


@pytest.mark.parametrize("path", ["node-0"], indirect=True)
@pytest.mark.parametrize("is_guest", [False, True])
def test_a_directory_checks_the_digest_of_a_condition(path, tmp_path, spawn, is_guest):
    with Served(tmp_path) as served, strandline.open(served.address, timeout=600) as client:
        client.append([sell(0), sell(1)])
        # The cursor of a single server is the position that a cluster would state.
        position = client.select()._first.cursor
    assert position.startswith("2@c0de")
    wrong = position[:-1] + ("1" if position.endswith("0") else "0")

    if is_guest:
        spawn()
    with strandline.open(path, timeout=600) as journal:
        journal.append(OTHER)
        with pytest.raises(strandline.StalePosition):
            journal.append(sell(2), Condition(SEAT, wrong))
        assert journal.append(sell(2), Condition(SEAT, position)) == range(4, 5)
        with pytest.raises(strandline.Conflict):
            journal.append(sell(3), Condition(SEAT, position))
        assert sold(journal) == [0, 1, 2]


def test_a_guest_finds_no_tags_in_the_source_of_an_old_event(path, spawn):
    source = "s\x1fadmin"
    head = b"PCPJ" + struct.pack("<BBHHIQqI", 1, 1, 1, len(source), 1, 1, 0, zlib.crc32(b"x"))
    path.mkdir()
    (path / f"event-journal-{1:020}.seg").write_bytes(head + b"t" + source.encode() + b"x")
    spawn()
    with strandline.open(path) as guest:
        assert [(event.source, event.tags) for event in guest.select()] == [(source, ())]
