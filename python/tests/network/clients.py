"""Runs one handle of either language in a process.

Each input line `NAME LENGTH` starts a call. It appends an event with that source and that many bytes, and then prints
`NAME Ok` or `NAME ERROR MESSAGE`. The call with the name `follow` instead prints `event SOURCE` for each event.
"""

import asyncio
import itertools
import sys
import time
from pathlib import Path
from subprocess import PIPE

# Rust's blocking and async calls use their connections in different ways.
COMMANDS = {
    "rust": ["strandline-test-client", "threads"],
    "rust_async": ["strandline-test-client", "tasks"],
    "python": [sys.executable, Path(__file__).with_name("worker.py")],
}
# A wait fails after this many seconds. It is a multiple of the longest wait that is expected.
PATIENCE = 90

_numbers = itertools.count()


async def until(condition):
    start = time.monotonic()
    while not condition():
        waited = time.monotonic() - start
        assert waited < PATIENCE, "the condition has not become true"
        await asyncio.sleep(min(0.02 + waited / 10, 0.2))


class Client:
    def __init__(self, language, addresses, timeout=600):
        self._command = [*COMMANDS[language], ",".join(addresses), str(timeout)]
        # For each call that has ended, `Ok` or the name of its error.
        self.outcomes = {}
        self.errors = []
        self.is_following = False
        self.followed = []
        # The time at which each outcome or event arrived.
        self.times = []

    async def __aenter__(self):
        self._process = await asyncio.create_subprocess_exec(*self._command, stdin=PIPE, stdout=PIPE)
        self._reading = asyncio.create_task(self._read())
        return self

    async def __aexit__(self, *_):
        if self._process.returncode is None:
            self._process.kill()
        await self._process.wait()
        await self._reading

    def follow(self):
        self.is_following = True
        self._process.stdin.write(b"follow 0\n")

    async def append(self, callers=1, length=1, expect=("Ok",)):
        """Starts calls at the same time, and waits for their outcomes."""
        names = [f"/{next(_numbers)}" for _ in range(callers)]
        for name in names:
            self._process.stdin.write(f"{name} {length}\n".encode())
        await self.until(lambda: all(name in self.outcomes for name in names))
        for name in names:
            assert self.outcomes[name] in expect, f"{name} has ended with {self.outcomes[name]}: {self.errors}"

    async def append_until_stored(self):
        """On a slow machine, a short timeout can also end a call without any fault."""
        for _ in range(5):
            await self.append(expect=["Ok", "Unavailable", "Unconfirmed"])
            if next(reversed(self.outcomes.values())) == "Ok":
                return
        raise AssertionError(f"no call has succeeded: {self.errors}")

    async def until(self, condition):
        """Fails at once if the follower or the process ends."""
        await until(lambda: condition() or "follow" in self.outcomes or self._reading.done())
        assert not self._reading.done(), "the client has ended"
        assert "follow" not in self.outcomes, f"the follower has ended: {self.errors}"

    def check_calls(self, stored):
        """Compares the outcomes with the sources of all stored events."""
        allowed_counts = {"Ok": [1], "Unconfirmed": [0, 1]}
        for name, outcome in self.outcomes.items():
            count = stored.count(name)
            assert count in allowed_counts.get(outcome, [0]), f"{name} is stored {count} times after {outcome}"

    async def check_follower(self, stored):
        await self.until(lambda: stored[-1] in self.followed)
        assert self.followed[: len(stored)] == stored, f"the follower has got {self.followed} instead of {stored}"

    async def _read(self):
        async for line in self._process.stdout:
            name, value, *message = line.decode().split(maxsplit=2)
            self.times.append(time.monotonic())
            self.errors += message
            if name == "event":
                self.followed.append(value)
            else:
                self.outcomes[name] = value
