"""Real servers and nodes on loopback. They keep their addresses when they are killed and started again."""

import contextlib
import itertools
import os
import socket
import subprocess
import time
import urllib.request

_clusters = itertools.count()


class Processes(contextlib.ExitStack):
    def reserve_port(self):
        """The system gives a bound port to no other socket, but lets a server listen on it."""
        holder = self.enter_context(socket.socket())
        holder.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        holder.bind(("127.0.0.1", 0))
        return f"127.0.0.1:{holder.getsockname()[1]}"

    def run(self, *command, **options):
        process = self.enter_context(subprocess.Popen(command, **options))
        self.callback(process.kill)
        return process


class Nats(Processes):
    """Three NATS servers. Unless they are advertised, a node uses only the addresses that it is given."""

    def __init__(self, folder, is_advertised=True):
        super().__init__()
        self._folder = folder
        self._is_advertised = is_advertised
        self.processes = {}

    def __enter__(self):
        clients, monitors, routes = ([self.reserve_port() for _ in range(3)] for _ in range(3))
        self.flags = ["--servers", ",".join(f"nats://{it}" for it in clients), "--monitors", ",".join(monitors)]
        all_routes = ", ".join(f"nats://{it}" for it in routes)
        self.clients = clients
        self.monitors = monitors
        advertising = "" if self._is_advertised else ", no_advertise: true"
        for n in range(3):
            settings = self._folder / f"{n}.conf"
            settings.write_text(f"""
                server_name: n{n}, listen: {clients[n]}, http: {monitors[n]}
                jetstream {{ store_dir: "{self._folder}/{n}", sync_interval: always, max_file_store: 1TB }}
                cluster {{ name: test, listen: {routes[n]}, routes: [{all_routes}]{advertising} }}
            """)
            self.start(n)
        for process, monitor in zip(self.processes.values(), monitors):
            while process.poll() is None and fetch(f"http://{monitor}/healthz") is None:
                time.sleep(0.1)
        return self

    def start(self, n):
        settings = self._folder / f"{n}.conf"
        self.processes[n] = self.run(os.environ["NATS_SERVER"], "-c", settings, stderr=subprocess.DEVNULL)


def fetch(url):
    """Returns the body of a successful response, or else `None`."""
    direct = urllib.request.build_opener(urllib.request.ProxyHandler({}))
    try:
        with direct.open(url) as response:
            return response.read()
    except OSError:
        return None


class Served(Processes):
    """One `strandline serve`, or three nodes of a new cluster. With `first_nodes`, only those start at first."""

    def __init__(self, folder, nats=None, flags=("--max-size", "none"), program="strandline", first_nodes=()):
        super().__init__()
        self._first_nodes = first_nodes
        self.program = program
        folder.mkdir(parents=True, exist_ok=True)
        self.directories = [folder / f"node-{n}" for n in range(3 if nats else 1)]
        self.flags = list(flags)
        if nats:
            self.flags += [*nats.flags, "--cluster", f"test-{next(_clusters)}"]
        self.processes = {}

    def __enter__(self):
        self._ports = [self.reserve_port() for _ in self.directories]
        self.addresses = [f"http://{port}" for port in self._ports]
        self.address = ",".join(self.addresses)
        self.start(*self._first_nodes)
        return self

    def start(self, *nodes):
        """Starts some nodes, or by default all of them."""
        nodes = nodes or range(len(self.directories))
        for node in nodes:
            name = ["--node", f"node-{node}"] * (len(self.directories) > 1)
            command = [self.program, "serve", self.directories[node], "--listen", self._ports[node], *name, *self.flags]
            self.processes[node] = self.run(*command, stdout=subprocess.PIPE, text=True)
        for node in nodes:
            assert self.addresses[node] in self.processes[node].stdout.readline()

    def kill(self, *nodes):
        for node in nodes or range(len(self.directories)):
            self.processes[node].kill()
            self.processes[node].wait()
