"""The result of one part on one file system."""

from collections import Counter
from dataclasses import dataclass, field


@dataclass
class Outcome:
    counts: Counter[str] = field(default_factory=Counter)
    complaints: list[str] = field(default_factory=list)
