"""Follows a page of the manual as its reader would: saves the files, edits them, and types the commands into bash."""

import os
import re
import shlex
import signal
import subprocess
import sys
import time
from pathlib import Path

from servers import Processes

ROOT = Path(__file__).resolve().parents[2]
PYTHON = shlex.quote(sys.executable)
# The ports that docs/grow.md gives to the nodes and to NATS.
PORT = re.compile(r"\b(?:78\d\d|[468]22\d)\b")
# The shell prints this and the exit code after each command.
EXIT = "exit code "
# Only a failing test waits this long.
PATIENCE_SECONDS = 180


def page(name):
    return (ROOT / "docs" / name).read_text()


def blocks(text):
    """Returns the language and the content of each code block."""
    return re.findall(r"^```(\w+).*?\n(.*?)^```", text, re.DOTALL | re.MULTILINE)


def programs(text, language):
    found = [content for kind, content in blocks(text) if kind == language]
    assert found
    return found


def replace_once(pattern, new, text):
    text, count = re.subn(pattern, new, text)
    assert count == 1, f"{pattern} occurs {count} times"
    return text


def connected(program, addresses):
    """Changes the opening line of a program."""
    if "fn main" in program:
        return replace_once(r"strandline::EventStore::open\(.*\)", f'strandline_http::connect("{addresses}")', program)
    return replace_once(r"strandline\.open\(.*\)", f'strandline.open("{addresses}")', program)


def stated_output(program):
    return re.findall("# prints: (.*)", program)


def fits(shown, printed):
    """Returns whether the lines are those of the page, in which `...` stands for any text."""
    patterns = [".*".join(map(re.escape, line.split("..."))) for line in shown]
    return len(patterns) == len(printed) and all(map(re.fullmatch, patterns, printed))


class Reader:
    """A shell in its own process group. Closing it also kills the programs that it has started."""

    def __init__(self, directory):
        self._output = shlex.quote(str(directory / "output"))
        self._ports = {}
        self._reservations = Processes()
        self._files = []
        self._bash = subprocess.Popen(
            ["bash"], cwd=directory, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True, start_new_session=True
        )
        # Ctrl-C reaches only the test, so the shell ends its programs when its input ends.
        self.run("set -o pipefail; trap 'kill -KILL 0' EXIT")

    def close(self):
        with self._reservations, self._bash:
            os.killpg(self._bash.pid, signal.SIGKILL)

    def localised(self, text):
        """Replaces the addresses of a page with free ones on loopback."""
        return PORT.sub(lambda port: self._port_for(port[0]), text).replace("0.0.0.0", "127.0.0.1")

    def follow(self, text):
        """Performs every code block of a text."""
        for language, content in blocks(self.localised(text)):
            if language == "console":
                for step in re.split(r"^\$ ", content, flags=re.MULTILINE)[1:]:
                    command, *shown = step.splitlines()
                    self.run(command, shown)
            elif language == "diff":
                self._edit(content)
            else:
                name = re.match(r"(?:#|//) (\S+)\n", content)
                assert name, f"the test cannot use this block:\n{content}"
                self.save(name[1], content)

    def save(self, name, content):
        _, (directory,) = self._enter("pwd")
        path = Path(directory, name)
        path.parent.mkdir(exist_ok=True)
        path.write_text(content)
        self._files.append(path)

    def run(self, command, shown=()):
        """Asserts that a command succeeds with this output. Repeats `cluster status`, as the page tells its reader."""
        deadline = time.monotonic() + PATIENCE_SECONDS
        while True:
            code, printed = self._start(command) if command.endswith("&") else self._enter(command)
            if code == 0 and fits(shown, printed):
                return
            may_repeat = "cluster status" in command and time.monotonic() < deadline
            assert may_repeat, f"`{command}` exited with {code} and printed {printed}, but the page shows {shown}"
            time.sleep(0.1)

    def _enter(self, command):
        self._bash.stdin.write(f"{command}\necho {EXIT}$?\n")
        self._bash.stdin.flush()
        printed = []
        for line in self._bash.stdout:
            if line.startswith(EXIT):
                return int(line.removeprefix(EXIT)), printed
            printed.append(line.rstrip("\n"))
        raise AssertionError(f"`{command}` has ended the shell")

    def _start(self, command):
        """Starts a server, and waits until it listens or has ended. A NATS server prints nothing."""
        port = re.search(r"--port (\d+)", command)
        listens = f"(: < /dev/tcp/127.0.0.1/{port[1]}) 2> /dev/null" if port else f"[ -s {self._output} ]"
        self.run(f"rm -f {self._output}; touch {self._output}")
        self._enter(f"{command.removesuffix('&')} > {self._output} &")
        self.run(f"until {listens} || ! kill -0 $!; do sleep 0.05; done")
        return self._enter(f"cat {self._output}; kill -0 $!")

    def _edit(self, diff):
        lines = diff.splitlines(keepends=True)
        old = "".join(line[1:] for line in lines if line.startswith("-"))
        new = "".join(line[1:] for line in lines if line.startswith("+"))
        (path,) = [path for path in self._files if f"\n{old}" in path.read_text()]
        path.write_text(path.read_text().replace(old, new))

    def _port_for(self, shown):
        if shown not in self._ports:
            self._ports[shown] = self._reservations.reserve_port().rpartition(":")[2]
        return self._ports[shown]
