"""Injects faults in rounds. A round has one or two faults at once, and ends when all clients advance."""

import math
import shutil
import signal
import time
from collections.abc import Callable
from random import Random

from machines import Machines, Process
from network import Router

FAULTS = (
    "kill-node",
    "freeze-node",
    "cut-node",
    "kill-server",
    "freeze-server",
    "cut-server",
    "empty-server",
)
# The longest one outlasts the deadline of a node's requests.
DURATIONS_SECONDS = (0.2, 1, 2, 4, 7, 7, 12, 24)


class Faults:
    """Uses each kind of fault once before it repeats one as the first of a round."""

    def __init__(self, machines: Machines, router: Router, kinds: list[str], seed: int) -> None:
        self.machines, self.router, self.kinds, self.random = machines, router, kinds, Random(seed)
        self.unused: list[str] = []

    def run_round(self) -> None:
        machines = self.machines
        self.unused = self.unused or self.random.sample(self.kinds, len(self.kinds))
        kinds, second = [self.unused.pop()], self.random.choice(self.kinds)
        # A disk may be lost only while the other two servers have everything.
        is_safe = second.endswith("node") or "empty-server" not in (*kinds, second)
        if self.random.random() < 0.4 and is_safe:
            kinds.append(second)
        nodes, servers = self.random.sample(machines.nodes, 3), self.random.sample(machines.servers, 3)
        machines.wait("all servers to be current", machines.are_servers_current)
        leader = machines.stream_leader()
        if self.random.random() < 0.4:
            servers.sort(key=lambda server: server is leader)
        machines.watch()
        repairs = [self.inject(kind, (nodes if kind.endswith("node") else servers).pop()) for kind in kinds]
        machines.pause(self.random.choice(DURATIONS_SECONDS))
        for repair in repairs:
            repair()
            machines.pause(self.random.random())
        machines.verdict.log("repaired")
        machines.wait("all servers to be current again", machines.are_servers_current)
        machines.reachable_since = min(machines.reachable_since, time.monotonic())
        machines.wait("all nodes to listen", lambda: all(node.listens() for node in machines.nodes))

    def inject(self, kind: str, target: Process) -> Callable[[], object]:
        """Starts a fault, and returns its repair."""
        self.machines.verdict.log(f"{kind} {target.name}")
        self.machines.verdict.count(f"faults: {kind}")
        if kind.endswith("server"):
            self.machines.reachable_since = math.inf
        if kind.startswith("freeze"):
            target.send(signal.SIGSTOP)
            return lambda: target.send(signal.SIGCONT)
        if kind.startswith("cut"):
            others = [server.host for server in self.machines.servers if server is not target]
            self.router.set_cut(target.host, others, True)
            return lambda: self.router.set_cut(target.host, others, False)
        target.stop()
        if kind == "empty-server":
            shutil.rmtree(target.directory)
            # A server that returns before the others elect a leader is the harder case.
            if self.random.random() < 0.5:
                target.start()
                return lambda: None
        return target.start
