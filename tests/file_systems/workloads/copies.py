"""Backups and restores. An interrupted copy is refused or whole, and repeating the command completes it."""

from collections.abc import Hashable

from guest import Guest

from .base import JOURNAL, Seen, Workload, need, succeeded
from .events import EXTRA_FILE, RECORD, Stored, acknowledged, need_extra, need_kept, record, stored

COPY = "/mnt/copy"
BACK_UP = f"strandline backup {JOURNAL} --to {COPY}"


def numbered(first: int, last: int) -> Stored:
    return {number: number for number in range(first, last + 1)}


class Backup(Workload):
    """A first backup, and its update from a journal that has grown and was trimmed."""

    OLD = numbered(1, 25)
    NEW = numbered(21, 45)

    def prepare(self, guest: Guest) -> None:
        record(guest, 25)
        guest.must(f"cp -r {JOURNAL} /mnt/earlier")
        record(guest, 20)
        guest.must(f"strandline compact {JOURNAL} --through 20")

    def run(self, guest: Guest) -> None:
        if "copied" not in guest.said():
            guest.must(f"strandline backup /mnt/earlier --to {COPY} && echo copied")
        guest.must(f"{BACK_UP} && echo updated")

    def probes(self) -> dict[str, str]:
        return {
            "restore": f"strandline restore {COPY} --to /mnt/restored",
            "restored": "strandline cat /mnt/restored",
            "append": f"strandline record /mnt/restored {EXTRA_FILE}",
            "repeat": BACK_UP,
            "copy": f"strandline cat {COPY}",
            "verify": f"strandline verify {COPY}",
        }

    def judge(self, seen: Seen, said: list[str]) -> Hashable:
        restored = None
        if "copied" in said or seen["restore"].code == 0:
            succeeded(seen, "restore")
            succeeded(seen, "append")
            restored = stored(seen, "restored")
            allowed = [self.NEW] if "updated" in said else [self.OLD, self.NEW]
            need(restored in allowed, f"the backup is mixed or too old: {[*restored]}")
        succeeded(seen, "repeat")
        succeeded(seen, "verify")
        need(stored(seen, "copy") == self.NEW, "the repeated backup is wrong")
        return max(restored or [0])


class Restore(Workload):
    """A lost journal is restored, and continued."""

    RESTORE = f"strandline restore {COPY} --to {JOURNAL}"

    def prepare(self, guest: Guest) -> None:
        record(guest, 30)
        guest.must(f"{BACK_UP} && rm -r {JOURNAL}")

    def run(self, guest: Guest) -> None:
        if "restored" not in guest.said():
            guest.must(f"{self.RESTORE} && echo restored")
        record(guest, 2)

    def probes(self) -> dict[str, str]:
        return {
            "before": f"strandline cat {JOURNAL}",
            # This is refused if the first restore is complete.
            "repeat": self.RESTORE,
            "append": f"{RECORD} {EXTRA_FILE}",
            "all": f"strandline cat {JOURNAL}",
            "verify": f"strandline verify {JOURNAL}",
        }

    def judge(self, seen: Seen, said: list[str]) -> Hashable:
        promised = acknowledged(said)
        if seen["before"].code == 0:
            need_kept(stored(seen, "before"), promised)
        need("restored" not in said or seen["repeat"].code != 0, "a finished restore was undone or replaced")
        succeeded(seen, "append")
        succeeded(seen, "verify")
        events = stored(seen, "all")
        need_kept(events, promised)
        need_extra(events)
        return seen["repeat"].code, len(events)
