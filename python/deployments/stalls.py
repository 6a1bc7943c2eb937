"""Measures how long calls and followers stall after one fault of a cluster. An argument selects the rows that contain it.

Needs NATS_SERVER, and on the PATH `strandline` with the feature `nats`, and `strandline-test-client`.
"""

import asyncio
import contextlib
import itertools
import json
import signal
import sys
import tempfile
import time
from functools import partial
from pathlib import Path

sys.path.append(str(Path(__file__).parents[1] / "tests"))
from network.clients import Client
from network.scenario import stored_sources
from network.wires import Wire
from servers import Nats, Served, fetch

LANGUAGES = ["rust", "python"]
ROUNDS = 2
# A fault lasts this many seconds, and then until all clients have made progress.
FAULT_SECONDS_MIN = 2
CALL_PAUSE_SECONDS = 0.03


class Cluster(contextlib.AsyncExitStack):
    """Three nodes. The first has a wire from its clients, and one to each NATS server."""

    async def start(self):
        folder = Path(self.enter_context(tempfile.TemporaryDirectory()))
        self.nats = self.enter_context(Nats(folder, is_advertised=False))
        self.nodes = self.enter_context(Served(folder, self.nats))
        self.wire = await self._wire_to(self.nodes.addresses[0])
        self.nats_wires = [await self._wire_to(address) for address in self.nats.clients]
        self.addresses = [f"http://{self.wire.address}", *self.nodes.addresses[1:]]

        self.nodes.kill(0)
        servers = self.nodes.flags.index("--servers") + 1
        self.nodes.flags[servers] = ",".join(f"nats://{wire.address}" for wire in self.nats_wires)
        await asyncio.to_thread(self.nodes.start, 0)

    async def wait_until_healthy(self):
        urls = [f"http://{monitor}/healthz" for monitor in self.nats.monitors]
        urls += [f"{address}/readyz" for address in self.nodes.addresses]
        for url in urls:
            while await asyncio.to_thread(fetch, url) is None:
                await asyncio.sleep(0.1)
        for address in self.nodes.addresses:
            async with Client("rust", [address]) as client:
                await client.append()

    async def stored(self):
        return await asyncio.to_thread(stored_sources, self.addresses[-1])

    def nats_leader(self):
        """Returns the number of the NATS server that leads the stream of the events."""
        report = json.loads(fetch(f"http://{self.nats.monitors[0]}/jsz?streams=true"))
        streams = [stream for account in report["account_details"] for stream in account.get("stream_detail", [])]
        (stream,) = streams
        return int(stream["cluster"]["leader"].removeprefix("n"))

    async def _wire_to(self, target):
        return await self.enter_async_context(Wire(self.nodes.reserve_port(), [target]))


@contextlib.asynccontextmanager
async def signalled(group, index, number):
    process = group.processes[index]
    process.send_signal(number)
    yield
    if number == signal.SIGSTOP:
        process.send_signal(signal.SIGCONT)
    else:
        await asyncio.to_thread(process.wait)
        await asyncio.to_thread(group.start, index)


def node_signalled(number, cluster):
    return signalled(cluster.nodes, 0, number)


def leader_signalled(number, cluster):
    return signalled(cluster.nats, cluster.nats_leader(), number)


@contextlib.asynccontextmanager
async def unreachable(wires):
    with contextlib.ExitStack() as faults:
        for wire in wires:
            faults.enter_context(wire.unreachable())
        yield


@contextlib.asynccontextmanager
async def refusing(wires):
    for wire in wires:
        wire.stop()
    yield
    for wire in wires:
        await wire.start()


@contextlib.asynccontextmanager
async def once(fault):
    fault()
    yield


TABLES = {
    "Fault of the first node": {
        "killed": partial(node_signalled, signal.SIGKILL),
        "stopped": partial(node_signalled, signal.SIGTERM),
        "frozen": partial(node_signalled, signal.SIGSTOP),
        "unreachable": lambda cluster: unreachable([cluster.wire]),
        "cut off from NATS, with resets": lambda cluster: refusing(cluster.nats_wires),
        "cut off from NATS, silently": lambda cluster: unreachable(cluster.nats_wires),
        "connections of clients reset": lambda cluster: once(cluster.wire.reset),
        "connections of clients dropped silently": lambda cluster: once(cluster.wire.forget),
    },
    "Election of NATS": {
        "leader killed": partial(leader_signalled, signal.SIGKILL),
        "leader frozen": partial(leader_signalled, signal.SIGSTOP),
    },
}


async def keep_appending(client, done):
    while not done.is_set():
        await client.append()
        await asyncio.sleep(CALL_PAUSE_SECONDS)


async def wait_for_progress(clients):
    now = time.monotonic()
    for client in clients:
        await client.until(lambda times=client.times: times and times[-1] > now)


def longest_stall(client, start):
    times = [start, *(moment for moment in client.times if moment > start)]
    return max(later - earlier for earlier, later in itertools.pairwise(times))


async def measure(cluster, fault):
    """Returns the stall of each caller, and then that of each follower."""
    await cluster.wait_until_healthy()
    callers = [Client(language, cluster.addresses) for language in LANGUAGES]
    followers = [Client(language, cluster.addresses) for language in LANGUAGES]
    # It appends at a healthy node, so the followers do not depend on the callers.
    publisher = Client("rust", cluster.addresses[-1:])
    measured = callers + followers
    done = asyncio.Event()

    async with contextlib.AsyncExitStack() as clients:
        for client in [*measured, publisher]:
            await clients.enter_async_context(client)
        for follower in followers:
            follower.follow()
        for client in [*callers, publisher]:
            await client.append()
        # The fault finds the followers in their wait, where silence is normal.
        for follower in followers:
            await follower.check_follower(await cluster.stored())
        await asyncio.sleep(0.5)

        async with fault(cluster):
            start = time.monotonic()
            load = asyncio.gather(*(keep_appending(client, done) for client in [*callers, publisher]))
            await asyncio.sleep(FAULT_SECONDS_MIN)
            await wait_for_progress(measured)
            done.set()
            await load
            stalls = [longest_stall(client, start) for client in measured]

        stored = await cluster.stored()
        for caller in callers:
            caller.check_calls(stored)
        for follower in followers:
            await follower.check_follower(stored)
    return stalls


async def main(wanted=""):
    async with Cluster() as cluster:
        await cluster.start()
        for title, faults in TABLES.items():
            print(f"\n| {title} | Rust call | Python call | Rust follower | Python follower |\n|---|--:|--:|--:|--:|")
            for name, fault in faults.items():
                if wanted in name:
                    rounds = [await measure(cluster, fault) for _ in range(ROUNDS)]
                    cells = " | ".join(f"{max(stalls):.1f}" for stalls in zip(*rounds))
                    print(f"| {name} | {cells} |", flush=True)


if __name__ == "__main__":
    asyncio.run(main(*sys.argv[1:]))
