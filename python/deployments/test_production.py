"""Follows docs/http-server.md on a cluster. Rust and Python decide while its tokens and certificates are rotated."""

import os
import re
import ssl
import subprocess
import threading
import time
import urllib.request
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest
from servers import Nats, Processes

import strandline
from strandline import Event, Query, States

GUIDE = (Path(__file__).parents[2] / "docs/http-server.md").read_text().replace("events.example.com", "localhost")
SECRETS = ["access", "server.pem", "server.key"]


def blocks(language):
    return re.findall(f"```{language}\n(.*?)```", GUIDE, re.DOTALL)


AUTHORITY, CERTIFICATE, TOKENS, SERVE, _, ADD_TOKEN, REMOVE_TOKEN = blocks("sh")


def shell(script):
    subprocess.run(["sh", "-ec", "umask 077\n" + script], check=True, capture_output=True)


def token(name):
    return Path(f"{name}.token").read_text().strip()


def until(condition):
    deadline = time.monotonic() + 120
    while not condition():
        assert time.monotonic() < deadline
        time.sleep(0.05)


class Cluster(Processes):
    """Three nodes that get their secrets through a symbolic link, as in Kubernetes."""

    def __init__(self, nats):
        super().__init__()
        self._nats = nats
        self._versions = 0

    def __enter__(self):
        self._publish_secrets()
        self.ports = [self.reserve_port() for _ in range(3)]
        self.addresses = [https(port) for port in self.ports]
        self.nodes = [self._start(name, port) for name, port in zip("abc", self.ports)]
        for node in self.nodes:
            assert node.stdout.readline().startswith(b"listening on https://")
        return self

    def _start(self, name, port):
        command = SERVE.replace("./store", name).replace("0.0.0.0:7878", port).replace("\\\n", "").split()
        command = [f"secrets/{word}" if word in SECRETS else word for word in command]
        with open(f"{name}.log", "a") as log:
            return self.run(*command, "--node", name, *self._nats.flags, stdout=subprocess.PIPE, stderr=log)

    def restart_last(self):
        self.nodes[2].terminate()
        self.nodes[2].wait()
        self.nodes[2] = self._start("c", self.ports[2])
        assert self.nodes[2].stdout.readline()

    def _publish_secrets(self):
        self._versions += 1
        shell(f"mkdir v{self._versions}; cp {' '.join(SECRETS)} v{self._versions}; ln -s v{self._versions} next")
        os.replace("next", "secrets")

    def logs(self):
        return [Path(f"{name}.log").read_text() for name in "abc"]

    def rotate(self, what):
        """Waits until each node has reloaded the tokens or the certificate."""
        words = f"reloaded the {what}"
        before = self.logs()[0].count(words)
        self._publish_secrets()
        until(lambda: all(log.count(words) > before for log in self.logs()))

    def balancer(self):
        port = self.reserve_port()
        settings = blocks("haproxy")[0].replace("bind :7878", f"bind {port}")
        for name, node in zip("abc", self.ports):
            settings = settings.replace(f" {name}:7878", f" {node}")
        Path("haproxy.cfg").write_text(settings)
        self.run("haproxy", "-db", "-f", "haproxy.cfg", env={**os.environ, "TOKEN": token("monitor")})
        return https(port)


def https(port):
    return "https://" + port.replace("127.0.0.1", "localhost")


@pytest.fixture
def cluster(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    shell(AUTHORITY + CERTIFICATE + TOKENS)
    with Nats(tmp_path) as nats, Cluster(nats) as cluster:
        yield cluster


class Deciders(Processes):
    """A Python client and a Rust client for each list of addresses. Each decision appends the number of earlier ones."""

    def __init__(self, address_lists, name):
        super().__init__()
        self._address_lists = address_lists
        self._token = token(name)
        self._stops = threading.Event()
        self.counts = [0] * 2 * len(address_lists)

    def __enter__(self):
        threads = self.enter_context(ThreadPoolExecutor(len(self.counts)))
        decisions = [make(addresses) for addresses in self._address_lists for make in (self._python, self._rust)]
        self._loops = [threads.submit(self._repeat, *numbered) for numbered in enumerate(decisions)]
        self.callback(self._stop)
        self.progress()
        return self

    def _python(self, addresses):
        journal = self.enter_context(strandline.open(addresses, token=self._token, ca_file="ca.pem"))
        earlier = States(0, lambda count, _: count + 1).of(Query(tags="counter"))
        return lambda: journal.decide_on(earlier, lambda count: Event("counted", "/py", str(count), tags="counter"))

    def _rust(self, addresses):
        settings = {**os.environ, "TEST_TOKEN": self._token, "TEST_CA_FILE": "ca.pem"}
        pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "text": True}
        client = self.run("strandline-test-client", "threads", addresses, "60", env=settings, **pipes)

        def decide():
            print("decide 0", file=client.stdin, flush=True)
            assert client.stdout.readline() == "decide Ok\n"

        return decide

    def _repeat(self, number, decide):
        while not self._stops.is_set():
            decide()
            self.counts[number] += 1

    def _stop(self):
        self._stops.set()
        for loop in self._loops:
            loop.result()

    def progress(self):
        """Waits until each client has made further decisions, or one has failed."""
        goals = [count + 3 for count in self.counts]
        until(lambda: any(loop.done() for loop in self._loops) or all(map(int.__ge__, self.counts, goals)))
        assert not [loop.result() for loop in self._loops if loop.done()]


def test_no_decision_fails_while_a_cluster_rotates_its_tokens_and_certificates(cluster):
    # Each node has clients of its own.
    lists = [",".join(cluster.addresses[n:] + cluster.addresses[:n]) for n in range(3)]
    with Deciders(lists, "billing") as old:
        shell(CERTIFICATE)
        cluster.rotate("certificate")
        old.progress()

        shell(AUTHORITY.replace("Strandline CA", "Next CA").replace("ca.pem", "new.pem"))
        shell("cat ca.pem new.pem > both.pem; mv both.pem ca.pem")
        shell(CERTIFICATE.replace("ca.pem", "new.pem"))
        cluster.rotate("certificate")
        # The clients of this node need new connections, and so the new authority.
        cluster.restart_last()
        old.progress()

        shell(TOKENS.partition("}\n")[0] + "}\n" + ADD_TOKEN)
        cluster.rotate("tokens")
        old.progress()

    with (
        Deciders(lists, "billing-2") as new,
        strandline.open(lists[0], token=token("billing"), ca_file="ca.pem") as late,
    ):
        assert late.select(limit=1)
        shell(REMOVE_TOKEN)
        cluster.rotate("tokens")
        new.progress()
        with pytest.raises(strandline.Refused, match="token"):
            late.select(limit=1)

    with strandline.open(lists[0], token=token("monitor"), ca_file="ca.pem") as support:
        decisions = sum(old.counts) + sum(new.counts)
        assert [int(event.data) for event in support.select()] == list(range(decisions))
        with pytest.raises(strandline.Refused, match="needs the role `write`"):
            support.append(Event("t", "/s"))
    assert not [log for log in cluster.logs() if "ERROR" in log or token("billing") in log]


def test_the_balancer_and_the_alerts_of_the_guide_fit_a_cluster(cluster):
    balancer = cluster.balancer()
    program = {"strandline": strandline}
    exec(blocks("python")[0].replace("https://localhost:7878", balancer), program)  # noqa: S102, it is the guide
    with program["journal"] as journal, Deciders([balancer], "billing") as deciders:
        cluster.nodes[0].kill()
        deciders.progress()
        assert journal.append(Event("t", "/s"))

    context = ssl.create_default_context(cafile="ca.pem")
    opener = urllib.request.build_opener(urllib.request.ProxyHandler({}), urllib.request.HTTPSHandler(context=context))
    opener.addheaders = [("Authorization", f"Bearer {token('monitor')}")]

    def metrics():
        with opener.open(f"{cluster.addresses[1]}/metrics") as response:
            return response.read().decode()

    alerts = (Path(__file__).parents[2] / "packaging/alerts.yml").read_text()
    for name in re.findall(r"strandline_cluster_\w+", alerts):
        assert f"\n{name}" in metrics()
    until(lambda: 0 < int(re.search(r"\nstrandline_cluster_log_covered_seconds (\d+)", metrics())[1]) < 3600)
