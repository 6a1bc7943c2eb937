"""A handle never changes its store in silence."""

import asyncio
import json
import shutil

import pytest
from proxy import Proxy
from servers import Served
from shop import counter, sell, sold

import strandline

OTHER_ID = "0123456789abcdef"


@pytest.fixture
def id_of(command):
    return lambda directory: json.loads(command("stat", directory, "--json"))["journals"][0]["store_id"]


def replace(server, directory):
    server.kill()
    server.directories[0] = directory
    server.start()


def moves(caplog):
    return [message for message in caplog.messages if "continuing there" in message]


def test_a_server_without_its_volume_is_refused_until_the_volume_returns(alone, tmp_path, caplog):
    volume = alone.directories[0]
    with strandline.open(alone.address, timeout=600) as journal:
        journal.decide_on(counter(), sell)
        replace(alone, tmp_path / "empty")
        for call in [
            lambda: journal.append(sell(0)),
            lambda: journal.decide_on(counter(), sell),
            lambda: journal.select(),
            lambda: next(journal.follow()),
        ]:
            with pytest.raises(strandline.Refused, match="another store"):
                call()
        with strandline.open(alone.address, timeout=600) as other:
            assert sold(other) == []

        replace(alone, volume)
        journal.decide_on(counter(), sell)
        assert sold(journal) == [0, 1]
    assert moves(caplog) == []


def test_an_answer_is_refused_while_a_proxy_removes_its_identity(alone):
    with Proxy(alone.address) as proxy, strandline.open(proxy.address, timeout=600) as journal:
        for _ in range(2):
            proxy.passes_identity = False
            with pytest.raises(strandline.Refused, match="lacks the header `Strandline-Store`"):
                journal.select()
            proxy.passes_identity = True
            assert sold(journal) == []


def test_a_call_does_not_reach_another_store_in_the_group_of_a_newer_handle(alone, tmp_path):
    state = counter()

    async def together(*journals):
        calls = [journal.decide_on_async(state, sell) for journal in journals]
        return await asyncio.gather(*calls, return_exceptions=True)

    with strandline.open(alone.address) as older, strandline.open(alone.address) as newer:
        older.decide_on(state, sell)
        replace(alone, tmp_path / "empty")
        results = asyncio.run(together(newer, newer, older))
    assert [type(result) for result in results] == [range, range, strandline.Refused]


@pytest.mark.parametrize("tool", ["restore", "cp"])
def test_a_copy_gets_a_warning_and_the_original_is_refused_afterwards(alone, tmp_path, command, caplog, tool):
    original = alone.directories[0]
    with strandline.open(alone.address, timeout=600) as journal:
        journal.append(sell(0))
        alone.kill()
        if tool == "cp":
            shutil.copytree(original, tmp_path / "copy")
        else:
            command("restore", original, "--to", tmp_path / "copy")
        alone.start()
        journal.append(sell(1))

        replace(alone, tmp_path / "copy")
        assert sold(journal) == [0]
        (warning,) = moves(caplog)
        assert "lacks event 2" in warning

        replace(alone, original)
        with pytest.raises(strandline.Refused, match="has left"):
            journal.append(sell(2))


def test_a_new_process_accepts_only_the_store_that_it_names(served, id_of):
    with strandline.open(served.address, store_id=OTHER_ID) as wrong, pytest.raises(strandline.Refused, match=OTHER_ID):
        wrong.append(sell(9))
    for address in served.addresses:
        with strandline.open(address, timeout=600, store_id=id_of(served.directories[-1])) as journal:
            assert sold(journal) == []
    with pytest.raises(ValueError, match="store_id: .*strandline stat"):
        strandline.open(served.address, store_id="shop")


def test_the_id_of_a_directory_survives_a_restore_and_a_server_but_not_a_separation(tmp_path, command, id_of):
    with strandline.open(tmp_path / "shop") as journal:
        journal.append(sell(0))
        saved = journal.read_state(counter())
    store_id = id_of(tmp_path / "shop")
    command("restore", tmp_path / "shop", "--to", tmp_path / "node-0")
    command("restore", tmp_path / "shop", "--to", tmp_path / "staging", "--separate")

    with strandline.open(tmp_path / "node-0", store_id=store_id) as journal:
        assert sold(journal) == [0]
    with Served(tmp_path) as server, strandline.open(server.address, store_id=store_id) as journal:
        assert sold(journal) == [0]
    for name in "staging", "missing":
        with pytest.raises(strandline.Refused, match=store_id):
            strandline.open(tmp_path / name, store_id=store_id)
    assert not (tmp_path / "missing").exists()
    with strandline.open(tmp_path / "staging", store_id=id_of(tmp_path / "staging")) as journal:
        assert journal.read_state(counter().start_from(*saved))[0] == 1
