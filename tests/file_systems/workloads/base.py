"""What a workload consists of, and the checks that all of them use."""

import re
from abc import ABC, abstractmethod
from collections.abc import Hashable

from guest import Guest, Output

JOURNAL = "/mnt/journal"

# The output of each probe.
Seen = dict[str, Output]


class Wrong(Exception):
    """A promise was broken."""


class Workload(ABC):
    # Whether only failed requests make it differ from another workload.
    is_only_for_failures = False

    def prepare(self, guest: Guest) -> None:  # noqa: B027
        """Writes the files that exist before any fault."""

    @abstractmethod
    def run(self, guest: Guest) -> None:
        """Does the work that faults interrupt. After a refusal, it is called again."""

    @abstractmethod
    def probes(self) -> dict[str, str]:
        """Returns the commands that run after a power cut, in their order."""

    @abstractmethod
    def judge(self, seen: Seen, said: list[str]) -> Hashable:
        """Compares the probes with the lines that were printed before the power cut. Returns the result."""

    def check_coverage(self, guest: Guest) -> None:  # noqa: B027
        """After a run without faults, checks that it has done what it is meant to test."""


def need(condition: object, complaint: str) -> None:
    if not condition:
        raise Wrong(complaint)


def succeeded(seen: Seen, probe: str) -> list[str]:
    """Returns the output of a probe that must have succeeded, without its warnings."""
    output = seen[probe]
    need(output.code == 0, f"{probe}: {output}")
    return [line for line in output.lines if not line.startswith("strandline: ")]


def highest(said: list[str], pattern: str = r"(\d+)") -> int:
    return max((int(found[1]) for line in said if (found := re.fullmatch(pattern, line))), default=0)


def need_sound_or_torn(seen: Seen, probe: str) -> None:
    """Before the first opening, `verify` may find a torn tail, but nothing else."""
    verdicts = [line for line in seen[probe].lines if re.match(r"(?!sound)\w+:", line)]
    if not verdicts or not all(line.startswith("torn:") for line in verdicts):
        succeeded(seen, probe)
