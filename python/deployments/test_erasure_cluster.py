"""Follows docs/erasure.md on three nodes and three NATS servers, and searches all their files.
Also continues the clusters that releases have erased.

Needs a `strandline` with the feature `nats`, and a NATS server in NATS_SERVER.
"""

import functools
import json
import re
import shlex
import shutil
import socket
import subprocess
import time
from pathlib import Path

import pytest
from mailers import INVOICE, LONG, catch_up, mailed, mailer_of, send, until
from servers import Nats, Served, fetch
from test_erasure_guide import KEPT, block, fill, holders, running_clients, shell

import strandline

NODES = {"node-0", "node-1", "node-2"}
NATS_SERVERS = {"0", "1", "2"}
STATUS = 'strandline cluster status bus --nodes 3 --servers "$SERVERS"'
TAKEOVER_ADVICE = "stop all nodes, and run `strandline cluster takeover "
DATA = Path(__file__).resolve().parents[2] / "tests/releases/data"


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


def delete_stream(nats, command):
    """Sends the request of this command, so that the test does not need the program `nats`."""
    (stream,) = re.findall(r"stream rm (\S+)", command)
    with socket.create_connection(tuple(nats.clients[0].split(":"))) as link, link.makefile() as lines:
        link.sendall(f"CONNECT {{}}\r\nSUB answer 1\r\nPUB $JS.API.STREAM.DELETE.{stream} answer 0\r\n\r\n".encode())
        assert json.loads(next(line for line in lines if line.startswith("{")))["success"]
    until(lambda: not any(json.loads(fetch(f"http://{monitor}/jsz"))["streams"] for monitor in nats.monitors))


def wait_until_ready(count):
    until(lambda: len(re.findall(r" 0 +ready", shell(STATUS, code=None))) == count)


def stop(served, *nodes):
    for node in nodes:
        served.processes[node].terminate()
        served.processes[node].wait()


def refusal(served, node):
    """Starts a node that must be refused, and returns its output."""
    command = f'strandline serve "$DATA" --listen 127.0.0.1:0 --node node-{node} {shlex.join(served.flags)}'
    return shell(f"timeout {LONG} {command}", code=None, DATA=served.directories[node])


def assert_is_erased_everywhere(folder):
    # NATS removes the files of a stream in the background.
    until(lambda: not holders(folder))
    assert holders(folder, KEPT) == NODES | {"copy"}


def test_the_secret_leaves_all_nodes_and_nats_servers(nats, served, tmp_path):
    first, *others = served.directories
    with running_clients(served):
        assert "to erase: 2 events" in shell(block("Preview"), DATA=first)
        assert TAKEOVER_ADVICE in shell(block("Erase"), 2, DATA=first)
        wait_until_ready(3)
        shell(block("Back up"), DATA=first)
        until(lambda: holders(tmp_path) == NODES | NATS_SERVERS | {"copy"})

        stop(served, 0, 1, 2)
        assert TAKEOVER_ADVICE in shell(block("Erase"), 2, DATA=first)
        assert "after number 5" in shell(block("Take over"), DATA=first)
        assert "`node-0` has taken over" in refusal(served, 1)
        assert "the stream `bus` would keep" in shell(block("Erase"), 2, DATA=first)
        delete_stream(nats, block("Delete the stream"))
        shell(block("Erase"), DATA=first)
        served.start(0)
        wait_until_ready(1)
        assert "start the erased node first" in refusal(served, 1)

        shell(block("Back up"), DATA=first)
        for directory in others:
            shell(block("Replace"), DATA=directory)
        served.start(1, 2)
        wait_until_ready(3)
        for directory in others:
            shell(block("Clean up"), DATA=directory)

    assert_is_erased_everywhere(tmp_path)


def test_an_erasure_in_a_node_that_was_behind_keeps_all_events(nats, served):
    first = served.directories[0]
    wait_until_ready(3)
    stop(served, 0)
    with strandline.open(served.addresses[1], timeout=LONG) as journal:
        fill(journal)
    assert "stop all nodes" in shell(block("Take over"), 2, DATA=first)

    stop(served, 1, 2)
    shell(block("Take over"), DATA=first)
    delete_stream(nats, block("Delete the stream"))
    shell(block("Erase"), DATA=first)
    served.start(0)
    with strandline.open(served.addresses[0], timeout=LONG) as journal:
        # The last event is the notice.
        assert [event.is_erased for event in journal.select()] == [True, False, False, False, False]


def request(nats, subject, body):
    """Returns the answer of JetStream, or `None` if it is not ready for this request."""
    with socket.create_connection(tuple(nats.clients[0].split(":")), timeout=LONG) as link, link.makefile() as lines:
        link.sendall(b'CONNECT {"headers":true,"no_responders":true}\r\nSUB answer 1\r\n')
        link.sendall(f"PUB {subject} answer {len(body)}\r\n".encode() + body + b"\r\n")
        line = next(line for line in lines if line.startswith(("{", "NATS/1.0 503")))
    return json.loads(line) if line.startswith("{") and "error" not in json.loads(line) else None


def load_stream(nats, pinned):
    """Creates the stream of the release, and returns its name."""
    stream = json.loads((pinned / "erased.stream").read_text())
    config = stream["config"]
    until(lambda: request(nats, f"$JS.API.STREAM.CREATE.{config['name']}", json.dumps(config).encode()))
    for subject, line in zip(stream["subjects"], (pinned / "erased.log").read_text().split(), strict=True):
        until(functools.partial(request, nats, subject, bytes.fromhex(line)))
    return config["name"]


def crc32c(data):
    crc = 0xFFFFFFFF
    for byte in data:
        crc ^= byte
        for _ in range(8):
            crc = (crc >> 1) ^ (0x82F63B78 if crc & 1 else 0)
    return crc ^ 0xFFFFFFFF


def readdress(directory, nats):
    """Stores the addresses of these servers in a directory of a release, because other ones would be a move."""
    file = directory / "cluster-membership"
    stored = file.read_bytes()[:-4]
    addresses = iter(nats.clients + nats.monitors)
    changed, count = re.subn(rb"127\.0\.0\.1:\d{5}", lambda _: next(addresses).encode(), stored)
    assert (count, len(changed)) == (6, len(stored))
    file.write_bytes(changed + crc32c(changed).to_bytes(4, "little"))


def note_served(directory):
    """Lets a directory of 0.7.0 take the loaded stream for the one that it has served, by adding the message Served."""
    file = directory / "cluster-membership"
    header = bytes.fromhex("08001700871c0000")
    changed = file.read_bytes()[:-4] + header + (time.time_ns() // 1_000).to_bytes(8, "little")
    file.write_bytes(changed + crc32c(changed).to_bytes(4, "little"))


@pytest.mark.parametrize(("release", "has_roster"), [("328475e2", False), ("d448f9c3", True)])
def test_nodes_continue_on_the_stream_of_a_released_erasure(nats, tmp_path, release, has_roster):
    pinned = DATA / release
    label = json.loads((pinned / "erased.stream").read_text())["config"]["metadata"]["strandline.store"]
    store_id = label.partition("/")[0]
    served = Served(tmp_path, nats, first_nodes=[0])
    served.flags[served.flags.index("--cluster") + 1] = load_stream(nats, pinned)
    first, second, third = served.directories
    shutil.copytree(pinned / "erased-node", first)
    shutil.copytree(pinned / "replaced-node", second)
    backup = shutil.copytree(pinned / "erased-copy", tmp_path / "copy")
    subprocess.run(["strandline", "restore", backup, "--to", third], check=True)
    for directory in served.directories:
        readdress(directory, nats)
    if has_roster:
        # The release has not kept the directory of the third seat, for which a restored stream would wait.
        assert "add `--force`" in shell('strandline cluster takeover "$DATA"', 2, DATA=first)
        note_served(first)

    with served:
        with strandline.open(served.addresses[0], timeout=LONG, store_id=store_id) as journal:
            journal.append(INVOICE)
        served.start(1, 2)
        with strandline.open(served.address, timeout=LONG, store_id=store_id) as journal:
            catch_up(mailer_of(journal), send)
        for address in served.addresses:
            with strandline.open(address, timeout=LONG, store_id=store_id) as journal:
                invoices = journal.select(type=INVOICE.type)
                assert [invoice.is_erased for invoice in invoices] == [True, False, False, False]
                assert mailed(journal) == [invoice.seq for invoice in invoices]
