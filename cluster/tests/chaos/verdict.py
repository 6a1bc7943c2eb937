"""Collects the observations of the clients, and compares them with the journals."""

import threading
import time
from collections import Counter, defaultdict


class Stuck(Exception):
    """The run cannot continue."""


class Verdict:
    """The observations of all threads. An event is identified by its key, which is unique in a run."""

    def __init__(self) -> None:
        self.lock = threading.Lock()
        self.start = time.monotonic()
        self.counts: Counter[str] = Counter()
        self.problems: Counter[str] = Counter()
        self.claims: defaultdict[str, set[tuple[int, str]]] = defaultdict(set)

    def log(self, text: str) -> None:
        clock = time.strftime("%H:%M:%S", time.gmtime())
        print(f"{clock} {time.monotonic() - self.start:6.1f} {text}\n", end="", flush=True)

    def count(self, name: str) -> None:
        with self.lock:
            self.counts[name] += 1

    def fail(self, kind: str, detail: str) -> None:
        with self.lock:
            self.problems[kind] += 1
            if self.problems[kind] <= 5:
                self.log(f"WRONG, {kind}: {detail}")

    def claim(self, cluster: str, number: int, key: str) -> None:
        """Notes that a node answered or delivered an event under this number."""
        with self.lock:
            self.claims[cluster].add((number, key))

    def newest(self, cluster: str) -> int:
        with self.lock:
            return max(self.claims[cluster], default=(0, ""))[0]

    def check_order(self, reader: str, number: int, lowest: int, highest: int) -> None:
        if number < lowest:
            self.fail("repeated", f"{reader} got {number}, expected at least {lowest}")
        if number > highest:
            self.fail("skipped", f"{reader} got {number}, expected at most {highest}")

    def check_journal(self, cluster: str, node: str, journal: dict[int, str], events: dict[int, str]) -> None:
        for number, key in sorted(self.claims[cluster]):
            if journal.get(number) != key:
                self.fail("lost", f"{node} has {journal.get(number)} as {number}, a client saw {key}")
        for key, times in Counter(events.values()).items():
            if times > 1:
                self.fail("doubled", f"{node} has {key} {times} times")
        self.counts[f"journal of {node}"] = len(events)

    def report(self) -> None:
        for name, count in sorted(self.counts.items()):
            print(f"{count:8} {name}")
        print(f"FAILED: {dict(self.problems)}" if self.problems else "PASSED")
