"""Starts, watches and ends the processes of a run."""

import base64
import http.client
import json
import math
import re
import secrets
import signal
import subprocess
import time
from collections.abc import Callable, Iterator
from contextlib import closing, contextmanager, suppress
from pathlib import Path
from typing import Any

from network import Host
from verdict import Stuck, Verdict

TOKEN = secrets.token_hex(16)
UNAVAILABLE = (OSError, http.client.HTTPException)


class Process:
    """A program that can be started again. `port` is the one at which it answers requests."""

    def __init__(self, directory: Path, host: Host, port: int, command: list[str]) -> None:
        self.directory, self.host, self.port, self.command = directory, host, port, command
        self.name, self.address = directory.name, f"{host.ip}:{port}"
        self.log = directory.with_suffix(".log")
        self.child: subprocess.Popen[bytes] | None = None
        self.started_at, self.log_start = 0.0, 0

    def start(self, is_piped: bool = False) -> subprocess.Popen[bytes]:
        with self.log.open("ab") as log:
            self.started_at, self.log_start = time.monotonic(), log.tell()
            self.child = subprocess.Popen(
                [*self.host.enter, *self.command],
                stdin=subprocess.PIPE if is_piped else subprocess.DEVNULL,
                stdout=subprocess.PIPE if is_piped else log,
                stderr=log,
            )
        return self.child

    def send(self, number: signal.Signals) -> None:
        if self.child:
            self.child.send_signal(number)

    def stop(self, number: signal.Signals = signal.SIGKILL) -> None:
        if self.child:
            self.send(number)
            try:
                self.child.wait(40)
            except subprocess.TimeoutExpired as error:
                raise Stuck(f"{self.name} ignores {number.name}") from error
            self.child = None

    def output(self) -> str:
        """Returns the log since the last start."""
        return self.log.read_bytes()[self.log_start :].decode(errors="replace")

    def listens(self) -> bool:
        return "listening on" in self.output()

    @contextmanager
    def request(
        self, path: str, body: object = None, accept: str = "*/*"
    ) -> Iterator[http.client.HTTPResponse]:
        headers = {"Authorization": f"Bearer {TOKEN}", "Accept": accept}
        if body:
            headers["Content-Type"] = "application/json" if "/ack" in path else "application/cloudevents+json"
        # A node that is behind has to get enough time for a wrong answer.
        with closing(http.client.HTTPConnection(self.address, timeout=7)) as connection:
            connection.request("POST" if body else "GET", path, json.dumps(body) if body else None, headers)
            with connection.getresponse() as answer:
                yield answer

    def get(self, path: str) -> str:
        """Returns the body of a successful answer, or else an empty string."""
        with suppress(*UNAVAILABLE), self.request(path) as answer:
            return answer.read().decode() if answer.status == 200 else ""
        return ""


class Machines:
    """Three NATS servers, and the nodes and clients that use them."""

    def __init__(self, root: Path, hosts: list[Host], nats: str, strandline: str, verdict: Verdict) -> None:
        self.root, self.hosts, self.strandline, self.verdict = root, hosts, strandline, verdict
        self.processes: list[Process] = []
        # A node that started earlier may have found no servers. Infinite during such a fault.
        self.reachable_since = -math.inf
        (root / "token").touch(0o600)
        (root / "token").write_text(TOKEN)
        self.token_flags = ["--token-file", str(root / "token")]
        self.servers = [self.add_server(f"n{i}", host, nats) for i, host in enumerate(hosts[:3], 1)]
        self.nodes: list[Process] = []

    def add(self, name: str, host: Host, port: int, command: list[str]) -> Process:
        self.processes.append(Process(self.root / name, host, port, command))
        return self.processes[-1]

    def add_server(self, name: str, host: Host, program: str) -> Process:
        routes = ", ".join(f"nats://{peer.ip}:{peer.port + 2}" for peer in self.hosts[:3])
        settings = self.root / f"{name}.conf"
        settings.write_text(
            f"server_name: {name}\nlisten: {host.ip}:{host.port}\nhttp: {host.ip}:{host.port + 1}\n"
            f'jetstream {{ store_dir: "{self.root / name}", sync_interval: always }}\n'
            f"cluster {{ name: chaos, listen: {host.ip}:{host.port + 2}, routes: [{routes}] }}\n"
        )
        return self.add(name, host, host.port + 1, [program, "-c", str(settings)])

    def start_nodes(self, cluster: str, program: str, flags: list[str]) -> list[Process]:
        servers = ",".join(f"nats://{host.ip}:{host.port}" for host in self.hosts[:3])
        monitors = ",".join(server.address for server in self.servers)
        for letter, host in zip("abc", self.hosts[3:], strict=True):
            name, port = f"{cluster}-{letter}", host.port + len(self.nodes) // 3
            command = [program, "serve", str(self.root / name), "--listen", f"{host.ip}:{port}"]
            command += ["--servers", servers, "--monitors", monitors, "--node", letter, *flags]
            node = self.add(name, host, port, command)
            self.nodes.append(node)
            node.start()
            self.wait(f"{name} to listen", node.listens)
        return self.nodes[-3:]

    def watch(self) -> None:
        """Reports processes that exited by themselves, and starts such nodes again."""
        for process in self.processes:
            if not process.child or (code := process.child.poll()) is None:
                continue
            detail = f"{process.name} exited with {code}: {process.output().strip().splitlines()[-1:]}"
            if process not in self.nodes:
                raise Stuck(detail)
            if code in (1, 2) and not process.listens() and process.started_at < self.reachable_since:
                self.verdict.count("starts refused without servers")
                self.verdict.log(detail)
            else:
                self.verdict.fail("exited", detail)
            time.sleep(1)
            process.start()

    def wait(self, goal: str, condition: Callable[[], object], seconds: float = 90) -> None:
        end = time.monotonic() + seconds
        while not condition():
            if time.monotonic() > end:
                raise Stuck(f"waited {seconds} s for {goal}")
            time.sleep(0.2)
            self.watch()

    def pause(self, seconds: float) -> None:
        end = time.monotonic() + seconds
        self.wait("a pause", lambda: time.monotonic() >= end, math.inf)

    def are_servers_healthy(self) -> bool:
        return all(server.get("/healthz") for server in self.servers)

    def stream_leader(self) -> Process | None:
        return next(
            (it for it in self.servers if stream(it).get("cluster", {}).get("leader") == it.name), None
        )

    def are_servers_current(self) -> bool:
        """Asks each server too, because the leader can still remember the copy that a server has lost."""
        if not (self.are_servers_healthy() and (leader := self.stream_leader())):
            return False
        led = stream(leader)
        if sum(bool(peer.get("current")) for peer in led.get("cluster", {}).get("replicas", [])) != 2:
            return False
        time.sleep(0.2)
        ends = [stream(server).get("state", {}).get("last_seq", -1) for server in self.servers]
        return bool(min(ends) >= led["state"]["last_seq"])

    def records(self, node: Process, *flags: str) -> list[Any]:
        ran = subprocess.run([self.strandline, "cat", node.directory, *flags], capture_output=True, text=True)
        if ran.returncode != 0:
            self.verdict.fail("unreadable", f"{node.name}: {ran.stderr.strip()}")
        return [json.loads(line) for line in ran.stdout.splitlines()]

    def events(self, node: Process) -> dict[int, str]:
        return {record["sequence"]: record["data"] for record in self.records(node)}

    def votes(self, node: Process, journal: str = "input") -> dict[int, str]:
        """Returns the votes in a journal of a session."""
        records = self.records(node, "--journal", journal)
        found = {it["seq"]: re.search(rb"<voter-\w-\d+>", base64.b64decode(it["payload"])) for it in records}
        return {number: key[0].decode() for number, key in found.items() if key}

    def close(self) -> None:
        for process in reversed(self.processes):
            process.stop()


def stream(server: Process) -> Any:
    """Returns a server's view of the stream of the bus, or an empty object."""
    accounts = json.loads(server.get("/jsz?streams=true") or "{}").get("account_details", [])
    streams = [stream for account in accounts for stream in account.get("stream_detail", [])]
    return next((stream for stream in streams if stream["name"] == "bus"), {})
