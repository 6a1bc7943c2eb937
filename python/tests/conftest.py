import subprocess
import sys
import textwrap

import pytest
from network.proxies import PROXIES
from proxy import Proxy
from servers import Nats, Served

import strandline


def pytest_addoption(parser):
    parser.addoption("--cluster", action="store_true", help="use a cluster; needs the feature nats, and NATS_SERVER")
    parser.addoption("--proxy", choices=PROXIES, help="run the table of network faults through this program")


def pytest_configure(config):
    config.addinivalue_line("markers", "directory: the test depends on the owner of a directory")


def pytest_generate_tests(metafunc):
    """Each test with a `journal` runs in every place."""
    remote = ["cluster" if metafunc.config.getoption("cluster") else "server"]
    if "journal" in metafunc.fixturenames:
        is_local = metafunc.definition.get_closest_marker("directory")
        metafunc.parametrize("place", ["owner", "guest", *([] if is_local else remote)])
    elif "served" in metafunc.fixturenames:
        metafunc.parametrize("place", remote)


@pytest.fixture
def place():
    return "owner"


@pytest.fixture(scope="session")
def nats(tmp_path_factory):
    with Nats(tmp_path_factory.mktemp("nats")) as nats:
        yield nats


@pytest.fixture
def served(place, tmp_path, request):
    """One server, or three nodes."""
    nats = request.getfixturevalue("nats") if place == "cluster" else None
    with Served(tmp_path, nats) as served:
        yield served


@pytest.fixture
def path(place, tmp_path, request):
    if place in ("server", "cluster"):
        return request.getfixturevalue("served").address
    return tmp_path / getattr(request, "param", "bank")


@pytest.fixture
def spawn(path):
    """Starts a program with an open `journal`. By default, it ends with its input."""
    started = []

    def spawn(program="sys.stdin.read()", options=""):
        head = "import os, signal, sys, strandline\nfrom strandline import Event, Query\n"
        head += "signal.signal(signal.SIGINT, signal.default_int_handler)\n"
        head += f"journal = strandline.open(sys.argv[1], timeout=600, {options})\nprint('open')\n"
        command = [sys.executable, "-uc", head + textwrap.dedent(program), path]
        started.append(subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True))
        assert started[-1].stdout.readline() == "open\n"
        return started[-1]

    yield spawn
    for process in started:
        with process:
            process.kill()


@pytest.fixture
def journal(place, path, spawn):
    if place == "guest":
        spawn()
    with strandline.open(path, timeout=600) as journal:
        yield journal


@pytest.fixture
def proxy(served):
    with Proxy(served.addresses[0]) as proxy:
        yield proxy


@pytest.fixture
def near(proxy):
    """A handle whose requests pass the proxy."""
    with strandline.open(proxy.address, timeout=600) as journal:
        yield journal


@pytest.fixture
def far(served):
    """A handle like that of another machine. It shares no cache with `near`, and prefers another node."""
    with strandline.open(",".join(reversed(served.addresses)), timeout=600) as journal:
        yield journal


@pytest.fixture
def alone(tmp_path):
    with Served(tmp_path) as served:
        yield served


@pytest.fixture
def command():
    def run(*arguments, input=None, code=0):
        done = subprocess.run(["strandline", *arguments], input=input, stdout=subprocess.PIPE, check=False)
        assert done.returncode == code
        return done.stdout

    return run
