"""The clients. Each has a thread, and checks every answer."""

import json
import socket
import threading
import traceback
from abc import ABC, abstractmethod
from collections.abc import Iterator
from contextlib import suppress
from http.client import HTTPResponse
from random import Random
from typing import Any

from machines import UNAVAILABLE, Machines, Process
from network import Host


class Client(ABC):
    """Repeats `step`. `last` is the number of the newest event that was answered or delivered."""

    pause_seconds = 0.1
    cluster = "bus"

    def __init__(self, name: str, machines: Machines, nodes: list[Process], seed: int) -> None:
        self.name, self.machines, self.nodes = name, machines, nodes
        self.verdict, self.random = machines.verdict, Random(f"{seed} {name}")
        self.last, self.total = 0, 0
        self.stopping = threading.Event()
        self.thread = threading.Thread(target=self.run, daemon=True)

    @abstractmethod
    def step(self) -> None: ...

    def run(self) -> None:
        try:
            while not self.stopping.wait(self.pause_seconds):
                with suppress(*UNAVAILABLE):
                    self.step()
        except EOFError:
            pass  # `Machines.watch` reports the exit of a process.
        except Exception:
            self.verdict.fail("unexpected answer", f"{self.name}: {traceback.format_exc()}")

    def next_key(self) -> str:
        """Returns the same key until it is answered."""
        return f"<{self.name}-{self.total}>"

    def note(self, number: int, key: str) -> None:
        self.verdict.claim(self.cluster, number, key)
        self.verdict.count(f"events of {self.name}")
        self.last, self.total = number, self.total + 1

    def note_answer(self, number: int) -> None:
        if number <= self.last:
            self.verdict.fail("reordered", f"{self.name} was answered {number} after {self.last}")
        self.note(number, self.next_key())

    def require_success(self, answer: HTTPResponse, *expected: int) -> None:
        """Ends the step after a refusal."""
        if answer.status < 300:
            return
        self.verdict.count(f"refusals with {answer.status}")
        if answer.status not in (429, 503, 507, *expected):
            self.verdict.fail("unexpected answer", f"{self.name}: {answer.status} {answer.read()!r}")
        raise ConnectionError


class Command(Client):
    """A process of the command line that knows all nodes."""

    def spawn(self, first: int, verb: str, *flags: str) -> "Command":
        urls = ",".join(f"http://{node.address}" for node in self.nodes[first:] + self.nodes[:first])
        command = [self.machines.strandline, verb, urls, *self.machines.token_flags, *flags]
        child = self.machines.add(self.name, Host("", 0), 0, command).start(is_piped=True)
        assert child.stdin and child.stdout
        self.input, self.output = child.stdin, child.stdout
        return self

    def read(self) -> Any:
        line = self.output.readline()
        if not line.endswith(b"\n"):
            raise EOFError
        return json.loads(line)


class Pub(Command):
    """Publishes plain JSON lines, whose ids `pub` has to choose."""

    def step(self) -> None:
        self.input.write(json.dumps(self.next_key()).encode() + b"\n")
        self.input.flush()
        self.note_answer(self.read())


class Sub(Command):
    """Expects each event once."""

    pause_seconds = 0.0

    def step(self) -> None:
        line = self.read()
        if "gap" in line:
            self.verdict.fail("gap", f"{self.name}: {line}")
            self.last = line["gap"]["resume_after"]
        else:
            self.verdict.check_order(self.name, line["sequence"], self.last + 1, self.last + 1)
            self.note(line["sequence"], line["event"]["data"])


class Pager(Client):
    """Publishes at one node, and at once asks another one for the page after that number."""

    pause_seconds = 0.3

    def step(self) -> None:
        first, second = self.random.sample(self.nodes, 2)
        key = self.next_key()
        event = {"specversion": "1.0", "id": key, "source": "/chaos", "type": "paged", "data": key}
        with first.request("/v1/events", event) as answer:
            self.require_success(answer)
            self.note_answer(json.load(answer)["sequence"])
        reader = f"{self.name} at {second.name} after {self.last}"
        with second.request(
            f"/v1/events?after={self.last}", accept="application/cloudevents-batch+json"
        ) as answer:
            self.require_success(answer)
            page = json.load(answer)
        self.verdict.count("pages")
        for number, event in enumerate(page, self.last + 1):
            if event["type"] == "strandline.gap":
                self.verdict.fail("gap in a page", f"{reader}: {event['data']}")
                return
            self.verdict.check_order(reader, int(event["strandlineseq"]), number, number)
            self.verdict.claim(self.cluster, int(event["strandlineseq"]), event["data"])


class Mover(Client):
    """Reads some events at one node, then brings its position to a random node."""

    def step(self) -> None:
        for _ in self.follow(
            self.random.choice(self.nodes), f"last_sequence={self.last}", self.last, self.last
        ):
            pass

    def follow(self, node: Process, query: str, lowest: int, highest: int) -> Iterator[tuple[str, Any]]:
        """Yields the messages of a stream that has to start after an event from `lowest` to `highest`."""
        reader, left = f"{self.name} at {node.name}", self.random.randint(1, 60)
        with node.request(f"/v1/events?{query}") as answer:
            self.require_success(answer)
            self.verdict.count("moves on purpose")
            for kind, number, data in messages(answer):
                if kind == "strandline.gap":
                    self.verdict.fail("gap", f"{reader}: {data}")
                    return
                if not kind.startswith("strandline."):
                    self.verdict.check_order(reader, number, lowest + 1, highest + 1)
                    self.note(number, data["data"])
                    lowest, highest, left = number, number, left - 1
                yield kind, data
                if left == 0:
                    return


class DurableMover(Mover):
    """Brings no position, so the next node has to know its acknowledgements."""

    confirmed = 0
    attempted = 0

    def step(self) -> None:
        node, connection = self.random.choice(self.nodes), 0
        query = f"subscription={self.name}" + ("" if self.total else "&last_sequence=0")
        for kind, data in self.follow(node, query, self.confirmed, self.attempted):
            if kind == "strandline.subscribed":
                connection = data["connection"]
            elif kind == "strandline.awaiting_ack":
                self.acknowledge(node, connection, data["sequence"])
            elif not kind.startswith("strandline.") and self.random.random() < 0.2:
                self.acknowledge(node, connection, self.last)

    def acknowledge(self, node: Process, connection: int, number: int) -> None:
        self.verdict.check_order(
            f"{self.name}, asked to acknowledge,", number, 0, max(self.last, self.attempted)
        )
        self.attempted = max(self.attempted, number)
        body = {"sequence": number, "connection": connection}
        with node.request(f"/v1/subscriptions/{self.name}/ack", body) as answer:
            self.require_success(answer, 409)
        self.confirmed = max(self.confirmed, number)
        self.verdict.count("confirmed acknowledgements")


class Voter(Client):
    """Repeats a vote at random nodes until one answers. Each vote has its own choice."""

    cluster = "votes"

    def step(self) -> None:
        node, key = self.random.choice(self.nodes), self.next_key()
        with socket.create_connection((node.host.ip, node.port), 2) as connection:
            connection.sendall(f"{self.name} {self.total + 1} {key}\n".encode())
            with connection.makefile() as lines:
                line = lines.readline()
        if line.endswith("\n"):
            number, result = line.strip().split(" ", 1)
            if result != f"{key} has 1":
                self.verdict.fail("doubled", f"{node.name} answered {key} with {result}")
            self.note_answer(int(number))


def messages(answer: HTTPResponse) -> Iterator[tuple[str, int, Any]]:
    """Yields the type, id and data of each complete SSE message."""
    lines: list[str] = []
    for line in answer:
        if line != b"\n":
            lines.append(line.decode().rstrip("\n"))
            continue
        fields, lines = dict(line.split(": ", 1) for line in lines if ": " in line), []
        if "event" in fields:
            yield fields["event"], int(fields.get("id", 0)), json.loads(fields["data"])


class Load:
    """All clients of a run."""

    def __init__(self, machines: Machines, bus: list[Process], votes: list[Process], seed: int) -> None:
        self.machines, self.bus, self.votes, self.seed = machines, bus, votes, seed
        shared = machines, bus, seed
        self.writers: list[Client] = [Pub(f"pub-{i}", *shared).spawn(i, "pub", "--ack") for i in (0, 1)]
        self.writers += [Voter(f"voter-{i}", machines, votes, seed) for i in (0, 1) if votes]
        self.readers: list[Client] = [
            Sub("sub-durable", *shared).spawn(0, "sub", "--after", "0", "--durable", "sub"),
            Sub("sub-live", *shared).spawn(2, "sub", "--after", "0"),
            Mover("mover-live", *shared),
            DurableMover("mover-durable", *shared),
        ]
        for client in self.writers + self.readers:
            client.thread.start()

    def start_pager(self) -> None:
        self.writers.append(Pager("pager", self.machines, self.bus, self.seed))
        self.writers[-1].thread.start()

    def wait_for_progress(self) -> None:
        for client, last in [(client, client.last) for client in self.writers + self.readers]:
            self.wait_for(client, last + 1)

    def wait_for(self, client: Client, number: int) -> None:
        """Waits as long as the client advances, because it can be far behind."""
        while (last := client.last) < number:
            self.wait_past(client, last)

    def wait_past(self, client: Client, last: int) -> None:
        self.machines.wait(f"{client.name} to get past event {last}", lambda: client.last > last)

    def drain(self) -> None:
        """Stops the writers, and waits until the readers have everything."""
        for client in self.writers:
            client.stopping.set()
        self.machines.wait("the last answers", lambda: not any(it.thread.is_alive() for it in self.writers))
        for client in self.readers:
            self.wait_for(client, self.machines.verdict.newest("bus"))

    def stop(self) -> None:
        for client in self.writers + self.readers:
            client.stopping.set()
