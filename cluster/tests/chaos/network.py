"""Gives each server and node an address, on loopback or in its own network namespace."""

import os
import socket
import subprocess
import sys
from dataclasses import dataclass
from pathlib import Path

OUTER = "CHAOS_OUTER_NAMESPACE"
PORTS_PER_HOST = 3


@dataclass(frozen=True)
class Host:
    """An address, its first port, and the prefix that runs a command there."""

    ip: str
    port: int
    enter: tuple[str, ...] = ()


def loopback_hosts(count: int, port: int) -> list[Host]:
    """Fails if a port is taken, so that no request reaches another program."""
    ports = range(port, port + count * PORTS_PER_HOST)
    for number in ports:
        socket.create_server(("127.0.0.1", number)).close()
    return [Host("127.0.0.1", number) for number in ports[::PORTS_PER_HOST]]


def isolate() -> None:
    """Starts this program again in an empty network namespace, unless that has happened."""
    current = os.readlink("/proc/self/ns/net")
    if os.environ.get(OUTER, current) == current:
        user = [] if os.geteuid() == 0 else ["--map-root-user"]
        command = ["unshare", "--net", *user, sys.executable, *sys.argv]
        os.execvpe("unshare", command, {**os.environ, OUTER: current})


def ip(*commands: str, enter: tuple[str, ...] = ()) -> None:
    subprocess.run([*enter, "ip", "-batch", "-"], input="\n".join(commands) + "\n", text=True, check=True)


class Router:
    """The namespace of this program, which forwards all packets between the hosts."""

    def __init__(self) -> None:
        isolate()
        self.holders: list[subprocess.Popen[bytes]] = []
        ip("link set lo up")
        Path("/proc/sys/net/ipv4/ip_forward").write_text("1")

    def add_host(self) -> Host:
        # The holder ends with its input, so the namespace has no name that could be left behind.
        command = ["unshare", "--net", "sh", "-c", "echo; exec cat"]
        holder = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE)
        if not (holder.stdout and holder.stdout.readline()):
            raise OSError("unshare: cannot create a network namespace; run as root")
        self.holders.append(holder)
        link, net = f"host{len(self.holders)}", f"10.77.{len(self.holders)}"
        host = Host(f"{net}.2", 4222, ("nsenter", f"--net=/proc/{holder.pid}/ns/net"))
        ip(f"link add {link} type veth peer name eth0 netns {holder.pid}")
        ip(f"address add {net}.1/24 dev {link}", f"link set {link} up")
        ip("link set lo up", f"address add {host.ip}/24 dev eth0", "link set eth0 up", enter=host.enter)
        ip(f"route add default via {net}.1", enter=host.enter)
        return host

    def set_cut(self, host: Host, others: list[Host], is_cut: bool) -> None:
        """Drops all packets between a host and the others without an error, or forwards them again."""
        verb = "add" if is_cut else "del"
        for other in others:
            for source, target in (host, other), (other, host):
                ip(f"rule {verb} from {source.ip} to {target.ip} blackhole")
