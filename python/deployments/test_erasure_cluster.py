"""Follows docs/erasure.md on three nodes and three NATS servers, and searches all their files.
Also continues the cluster that 0.6.0 has erased.

Needs a `strandline` with the feature `nats`, and a NATS server in NATS_SERVER.
"""

import functools
import json
import re
import shlex
import shutil
import socket
import subprocess
from pathlib import Path

import pytest
from mailers import INVOICE, LONG, catch_up, mailed, mailer_of, send, until
from servers import Nats, Served, fetch
from test_erasure_guide import KEPT, block, holders, running_clients, shell

import strandline

NODES = {"node-0", "node-1", "node-2"}
NATS_SERVERS = {"0", "1", "2"}
PINNED = Path(__file__).resolve().parents[2] / "tests/releases/data/328475e2"


@pytest.fixture
def nats(tmp_path):
    with Nats(tmp_path) as nats:
        yield nats


@pytest.fixture
def served(nats, tmp_path, monkeypatch):
    monkeypatch.setenv("SERVERS", ",".join(nats.clients))
    monkeypatch.setenv("COPY", str(tmp_path / "copy"))
    served = Served(tmp_path, nats)
    served.flags[served.flags.index("--cluster") + 1] = "bus"
    with served:
        yield served


def delete_stream(nats):
    """Sends the request of the guide's command, so that the test does not need the program `nats`."""
    (stream,) = re.findall(r"stream rm (\S+)", block("Delete the stream"))
    with socket.create_connection(tuple(nats.clients[0].split(":"))) as link, link.makefile() as lines:
        link.sendall(f"CONNECT {{}}\r\nSUB answer 1\r\nPUB $JS.API.STREAM.DELETE.{stream} answer 0\r\n\r\n".encode())
        assert json.loads(next(line for line in lines if line.startswith("{")))["success"]
    until(lambda: not any(json.loads(fetch(f"http://{monitor}/jsz"))["streams"] for monitor in nats.monitors))


def wait_until_ready(count):
    until(lambda: len(re.findall(r" 0 +ready", shell(block("Status"), code=None))) == count)


def test_the_secret_leaves_all_nodes_and_nats_servers(nats, served, tmp_path):
    first, *others = served.directories
    with running_clients(served):
        assert "to erase: 2 events" in shell(block("Preview"), DATA=first)
        assert "its running nodes" in shell(block("Erase"), 2, DATA=first)
        wait_until_ready(3)
        shell(block("Back up"), DATA=first)
        until(lambda: holders(tmp_path) == NODES | NATS_SERVERS | {"copy"})

        for process in served.processes.values():
            process.terminate()
            process.wait()
        for directory in served.directories:
            assert shell(block("Compare"), DATA=directory).split() == ["next", "6"]
        assert "the stream `bus` would keep" in shell(block("Erase"), 2, DATA=first)
        delete_stream(nats)
        (notice,) = re.findall(r"^notice: event (\d+)", shell(block("Erase"), DATA=first), re.MULTILINE)
        served.start(0)
        wait_until_ready(1)

        forgotten = f'strandline serve "$DATA" --listen 127.0.0.1:0 --node node-1 {shlex.join(served.flags)}'
        assert "start the erased node first" in shell(forgotten, code=None, DATA=others[0])

        shell(block("Back up"), DATA=first)
        for directory in others:
            # The notice of a node that was behind would have an earlier number.
            shell(block("Replace"), 1, DATA=directory, NOTICE=str(int(notice) - 1))
            assert not Path(f"{directory}.unerased").exists()
            shell(block("Replace"), DATA=directory, NOTICE=notice)
        served.start(1, 2)
        wait_until_ready(3)
        for directory in others:
            shell(block("Clean up"), DATA=directory)

    # NATS removes the files of a stream in the background.
    until(lambda: not holders(tmp_path))
    assert holders(tmp_path, KEPT) == NODES | {"copy"}


def request(nats, subject, body):
    """Returns the answer of JetStream, or `None` if it is not ready for this request."""
    with socket.create_connection(tuple(nats.clients[0].split(":")), timeout=LONG) as link, link.makefile() as lines:
        link.sendall(b'CONNECT {"headers":true,"no_responders":true}\r\nSUB answer 1\r\n')
        link.sendall(f"PUB {subject} answer {len(body)}\r\n".encode() + body + b"\r\n")
        line = next(line for line in lines if line.startswith(("{", "NATS/1.0 503")))
    return json.loads(line) if line.startswith("{") and "error" not in json.loads(line) else None


def load_stream(nats):
    """Creates the stream of the release, and returns its name."""
    stream = json.loads((PINNED / "erased.stream").read_text())
    config = stream["config"]
    until(lambda: request(nats, f"$JS.API.STREAM.CREATE.{config['name']}", json.dumps(config).encode()))
    for subject, line in zip(stream["subjects"], (PINNED / "erased.log").read_text().split(), strict=True):
        until(functools.partial(request, nats, subject, bytes.fromhex(line)))
    return config["name"]


def test_nodes_continue_on_the_stream_of_a_released_erasure(nats, tmp_path):
    label = json.loads((PINNED / "erased.stream").read_text())["config"]["metadata"]["strandline.store"]
    store_id = label.partition("/")[0]
    served = Served(tmp_path, nats)
    served.flags[served.flags.index("--cluster") + 1] = load_stream(nats)
    first, second, third = served.directories
    shutil.copytree(PINNED / "erased-node", first)
    shutil.copytree(PINNED / "replaced-node", second)
    backup = shutil.copytree(PINNED / "erased-copy", tmp_path / "copy")
    subprocess.run(["strandline", "restore", backup, "--to", third], check=True)
    with served:
        with strandline.open(served.address, timeout=LONG, store_id=store_id) as journal:
            journal.append(INVOICE)
            catch_up(mailer_of(journal), send)
        for address in served.addresses:
            with strandline.open(address, timeout=LONG, store_id=store_id) as journal:
                invoices = journal.select(type=INVOICE.type)
                assert [invoice.is_erased for invoice in invoices] == [True, False, False, False]
                assert mailed(journal) == [invoice.seq for invoice in invoices]
