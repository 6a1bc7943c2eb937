import subprocess
import sys
import textwrap

import pytest

import strandline


@pytest.fixture
def path(tmp_path, request):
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


@pytest.fixture(params=["owner", "guest"])
def journal(request, path, spawn):
    if request.param == "guest":
        spawn()
    with strandline.open(path, timeout=600) as journal:
        yield journal


@pytest.fixture
def command():
    def run(*arguments, input=None, code=0):
        done = subprocess.run(["strandline", *arguments], input=input, stdout=subprocess.PIPE, check=False)
        assert done.returncode == code
        return done.stdout

    return run
