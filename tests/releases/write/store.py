"""Writes a server's store and a cluster's store, and records how each answers `POST /v1/store`."""

import base64
import json
import shutil
import socket
import subprocess
import tempfile
from contextlib import closing
from http.client import HTTPConnection
from pathlib import Path

from servers import Nats, Served

ALL = [{}]
ROOM = [{"tags": ["room:1"]}]
TURN = "f" * 32


def event(room, **members):
    """The fixed time makes the digest of the event the same in every run."""
    return {
        "type": "booked",
        "source": "/hotel",
        "tags": [f"room:{room}"],
        "time": 1767225600000,
        **members,
    }


def append(number, *events, **members):
    return {"append": {"id": f"{number:032x}", "events": events, **members}}


def read(query, **members):
    return {"reads": [{"query": query, **members}]}


# The backup has the first two of these appends.
APPENDS = [
    read(ROOM) | append(1, event(1, text="Müller")),
    append(
        2,
        event(2, base64="/wA=", domain=2),
        event(1, type="paid"),
        event(3, source="/desk"),
    ),
    read(ROOM, after=3) | append(3, event(1, type="left", text='{"night":7}')),
]


def requests(whole):
    """Returns requests with every member. `whole` is an answer with all events and their positions."""
    positions = [event["position"] for event in whole["reads"][0]["events"]]
    cursor = whole["cursor"]
    reads = [
        {},
        {"store": "unknown"},
        {"store": whole["store"]},
        read(ALL, positions=True),
        *(read(ROOM, after=position) for position in positions),
        read(ALL, limit=2),
        read(ALL, before=5, limit=2, backwards=True),
        read([{"types": ["paid", "left"], "tags": ["room:1"]}, {"sources": ["/desk"]}]),
        {"reads": [{"query": ROOM, "after": 1}, {"query": [{"domains": [2]}]}]},
        read(ROOM) | {"fresh": False},
        read(ROOM, after=cursor, start=0) | {"wait_ms": 1},
    ]
    appends = [
        *APPENDS,
        read(ROOM, after=1, limit=0) | append(4, event(1)),
        read(ROOM, after=positions[2]) | append(5, event(1)) | {"turn": TURN},
        read(ROOM, after=cursor, start=0) | append(6, event(1)) | {"turn": TURN},
        {"turn": TURN},
        append(7, event(4), event(5), after=cursor) | {"store": whole["store"]},
    ]
    refused = [
        append(8, event(1)) | {"store": "0123456789abcdef"},
        read(ALL, after="1@0123456789abcdef"),
        read(ALL, after="1@c0de456789abcdef"),
        read(ALL, after=99),
        append(9),
        append(10, event(1)) | {"wait_ms": 1},
        {"unknown": 1},
    ]
    return [*reads, *appends, *refused, read(ALL, after=cursor)]


def call(address, request):
    with closing(HTTPConnection(address.removeprefix("http://"))) as connection:
        connection.request(
            "POST",
            "/v1/store",
            json.dumps(request),
            {"Content-Type": "application/json"},
        )
        response = connection.getresponse()
        return {
            "request": request,
            "status": response.status,
            "answer": json.load(response),
        }


def fill(served, name):
    """Sends each append to another node, and makes a backup of the first node before the last append."""
    for number, request in enumerate(APPENDS):
        if request is APPENDS[-1]:
            subprocess.run(
                ["strandline", "backup", served.directories[0], "--to", f"{name}-copy"],
                check=True,
            )
        address = served.addresses[number % len(served.addresses)]
        assert "stored" in call(address, request)["answer"]
        for address in served.addresses:
            assert call(address, {})["answer"]["fresh"]
    for process in served.processes.values():
        process.terminate()
        assert process.wait() == 0


def record_calls(served, name):
    served.start()
    address = served.addresses[0]
    whole = call(address, read(ALL, positions=True))["answer"]
    with open(f"{name}.calls", "w") as file:
        for request in requests(whole):
            print(json.dumps(call(address, request)), file=file)


def ask(nats, subject, request):
    """Sends one request to JetStream. `None` stands for an empty one."""
    first_server = nats.flags[1].split(",")[0]
    host, port = first_server.removeprefix("nats://").split(":")
    body = "" if request is None else json.dumps(request)
    with socket.create_connection((host, int(port)), timeout=60) as connection:
        lines = [
            "CONNECT {}",
            "SUB answer 1",
            f"PUB $JS.API.{subject} answer {len(body)}",
            body,
            "",
        ]
        connection.sendall("\r\n".join(lines).encode())
        return next(
            json.loads(line) for line in connection.makefile() if line.startswith("{")
        )


def save_log(nats, name):
    """Saves each record of the only stream as a line of hexadecimal digits. Returns its settings and subjects."""
    (stream,) = ask(nats, "STREAM.LIST", {})["streams"]
    subject = f"STREAM.MSG.GET.{stream['config']['name']}"
    subjects = []
    with open(f"{name}.log", "w") as file:
        for number in range(1, stream["state"]["last_seq"] + 1):
            message = ask(nats, subject, {"seq": number})["message"]
            print(base64.b64decode(message["data"]).hex(), file=file)
            subjects.append(message["subject"])
    return {"config": stream["config"], "subjects": subjects}


def write():
    with tempfile.TemporaryDirectory() as work, Served(Path(work)) as served:
        fill(served, "store")
        shutil.copytree(served.directories[0], "store")
        record_calls(served, "store")
    with (
        tempfile.TemporaryDirectory() as work,
        Nats(Path(work)) as nats,
        Served(Path(work), nats) as served,
    ):
        fill(served, "cluster")
        for directory in served.directories:
            shutil.copytree(directory, directory.name)
        save_log(nats, "cluster")
        record_calls(served, "cluster")
