"""Checks a real cluster under faults or during an upgrade. Exit code 1 if a promise was broken."""

import argparse
import os
import shutil
import signal
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from contextlib import closing, contextmanager
from pathlib import Path

from faults import FAULTS, Faults
from load import Load
from machines import Machines, Process
from network import Router, loopback_hosts
from verdict import Stuck, Verdict


def program(name: str) -> str:
    if path := shutil.which(name):
        return path
    raise argparse.ArgumentTypeError(f"{name}: no such program; pass its path")


def parse_flags() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__)
    modes = parser.add_subparsers(dest="mode", required=True)
    chaos = modes.add_parser("chaos", help="inject faults, in network namespaces")
    chaos.add_argument("--seconds", type=float, default=60, help="time after which no new fault starts")
    chaos.add_argument("--faults", nargs="+", choices=FAULTS, default=list(FAULTS), help="kinds to inject")
    upgrade = modes.add_parser("upgrade", help="replace old nodes one by one, on loopback")
    upgrade.add_argument(
        "--old", type=Path, required=True, help="directory with old `strandline` and `votes`"
    )
    upgrade.add_argument("--port", type=int, default=os.getenv("LAB_PORT", "22200"), help="first of 18 ports")
    for mode, more in (chaos, []), (upgrade, ["votes"]):
        mode.add_argument("--seed", type=int, default=1, help="seed of all random choices")
        for name in ["strandline", "nats-server", *more]:
            variable = name.upper().replace("-", "_")
            mode.add_argument(
                f"--{name}", type=program, default=os.getenv(variable, name), help=f"or ${variable}"
            )
    return parser.parse_args()


def start_bus(machines: Machines, strandline: str, max_size: str) -> list[Process]:
    for server in machines.servers:
        server.start()
    machines.wait("the servers to start", machines.are_servers_healthy)
    flags = [*machines.token_flags, "--replay-limit", "none", "--max-size", max_size]
    return machines.start_nodes("bus", strandline, flags)


@contextmanager
def checked_load(machines: Machines, bus: list[Process], votes: list[Process], seed: int) -> Iterator[Load]:
    """Runs the clients during the block, then checks the journals."""
    verdict, load = machines.verdict, Load(machines, bus, votes, seed)
    journals = [("bus", it, machines.events) for it in bus] + [("votes", it, machines.votes) for it in votes]

    def are_complete() -> bool:
        return all(max(read(node), default=0) >= verdict.newest(cluster) for cluster, node, read in journals)

    try:
        load.wait_for_progress()
        yield load
        machines.wait("all nodes to be ready", lambda: all(node.get("/readyz") for node in bus))
        load.wait_for_progress()
        load.drain()
        machines.wait("all journals to have the newest event", are_complete)
        machines.watch()
    except Stuck as error:
        verdict.fail("stuck", f"{error}; journals that are behind also count as lost")
    finally:
        load.stop()
        machines.close()
    for cluster, node, read in journals:
        journal = read(node)
        # A session can record a repeated command, but must not emit its event again.
        events = machines.votes(node, "events") if node in votes else journal
        verdict.check_journal(cluster, node.name, journal, events)


def run_chaos(machines: Machines, router: Router, flags: argparse.Namespace) -> None:
    with checked_load(machines, start_bus(machines, flags.strandline, "none"), [], flags.seed) as load:
        load.start_pager()
        faults, end = Faults(machines, router, flags.faults, flags.seed), time.monotonic() + flags.seconds
        while time.monotonic() < end:
            faults.run_round()
            load.wait_for_progress()


def run_upgrade(machines: Machines, flags: argparse.Namespace) -> None:
    bus = start_bus(machines, str(flags.old.absolute() / "strandline"), "1GiB")
    votes = machines.start_nodes("votes", str(flags.old.absolute() / "votes"), [])
    with checked_load(machines, bus, votes, flags.seed) as load:
        load.start_pager()
        for index, (node, voter) in enumerate(zip(bus, votes, strict=True)):
            how = signal.SIGKILL if index == flags.seed % 3 else signal.SIGTERM
            node.command = [flags.strandline, *node.command[1:-1], "none"]
            voter.command[0] = flags.votes
            for process in node, voter:
                machines.pause(2)
                machines.verdict.log(f"upgrade {process.name} with {how.name}")
                machines.verdict.count(f"upgrades with {how.name}")
                process.stop(how)
                machines.pause(1)
                process.start()
                machines.wait(f"{process.name} to listen", process.listens)
                load.wait_for_progress()
        machines.pause(3)
    for voter in votes:
        ran = subprocess.run([flags.votes, "check", voter.directory], capture_output=True, text=True)
        if ran.returncode != 0:
            machines.verdict.fail("replay check", f"{voter.name}: {ran.stdout}{ran.stderr}")


def main() -> int:
    flags, verdict = parse_flags(), Verdict()
    router = Router() if flags.mode == "chaos" else None
    for number in signal.SIGTERM, signal.SIGHUP:
        signal.signal(number, signal.default_int_handler)
    hosts = [router.add_host() for _ in range(6)] if router else loopback_hosts(6, flags.port)
    root = Path(tempfile.mkdtemp(prefix=f"strandline-{flags.mode}-"))
    verdict.log(f"seed {flags.seed}, files in {root}")
    with closing(Machines(root, hosts, flags.nats_server, flags.strandline, verdict)) as machines:
        try:
            if router:
                run_chaos(machines, router, flags)
            else:
                run_upgrade(machines, flags)
        except (Stuck, KeyboardInterrupt) as error:
            verdict.fail("incomplete", repr(error))
    verdict.report()
    if verdict.problems:
        print(f"the logs and journals are in {root}")
        return 1
    shutil.rmtree(root)
    return 0


if __name__ == "__main__":
    sys.exit(main())
