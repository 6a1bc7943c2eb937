"""The commands that remove stored data. Each is followed by appends."""

from collections.abc import Hashable

from guest import Guest

from .appends import Appending
from .base import JOURNAL, Seen, Workload, need, succeeded
from .events import EXTRA_FILE, RECORD, Stored, acknowledged, need_extra, need_kept, record, stored


class Compact(Appending):
    """Drops whole segments, and a part of one."""

    THROUGH = 30
    COMMAND = f"strandline compact {JOURNAL} --through {THROUGH}"

    def prepare(self, guest: Guest) -> None:
        for _ in range(5):
            record(guest, 9)

    def run(self, guest: Guest) -> None:
        guest.must(f"{self.COMMAND} && echo done")
        record(guest, 2)

    def check_coverage(self, guest: Guest) -> None:
        guest.must(f"! ls {JOURNAL}/event-journal-{1:020}.seg")

    def probes(self) -> dict[str, str]:
        return super().probes() | {"repeat": self.COMMAND, "repeated": f"strandline cat {JOURNAL}"}

    def judge(self, seen: Seen, said: list[str]) -> Hashable:
        events = self.kept(seen, said, may_drop=self.THROUGH)
        need("done" not in said or min(events) > self.THROUGH, "dropped events have returned")
        succeeded(seen, "repeat")
        retained = {seq: number for seq, number in events.items() if seq > self.THROUGH}
        need(stored(seen, "repeated") == retained, "the repeated command has left the wrong events")
        return min(events)


class Erase(Workload):
    """All chosen payloads go, or none. When the command has ended, no file has them."""

    EVENTS = 36
    CHOSEN = range(1, EVENTS + 1, 3)
    COMMAND = f"strandline erase {JOURNAL} --event {','.join(map(str, CHOSEN))} --yes"
    SEARCH = f"grep -rlE 'secret-({'|'.join(map(str, CHOSEN))})-' {JOURNAL}"

    def prepare(self, guest: Guest) -> None:
        for _ in range(4):
            record(guest, self.EVENTS // 4)

    def run(self, guest: Guest) -> None:
        guest.must(f"{self.COMMAND} && echo done")
        record(guest, 2)

    def probes(self) -> dict[str, str]:
        return {
            "search before": self.SEARCH,
            "before": f"strandline cat {JOURNAL} --type t --limit {self.EVENTS}",
            "open": f"{RECORD} /dev/null",
            "opened": f"strandline cat {JOURNAL} --type t --limit {self.EVENTS} --verify quick",
            "repeat": self.COMMAND,
            "search": self.SEARCH,
            "append": f"{RECORD} {EXTRA_FILE}",
            "all": f"strandline cat {JOURNAL}",
            "verify": f"strandline verify {JOURNAL}",
        }

    def judge(self, seen: Seen, said: list[str]) -> Hashable:
        whole: Stored = {number: number for number in range(1, self.EVENTS + 1)}
        erased = whole | dict.fromkeys(self.CHOSEN)
        allowed = [erased] if "done" in said else [whole, erased]
        before = stored(seen, "before")
        need(before in allowed, "the erasure is partial or undone")
        need(stored(seen, "opened") == before, "opening has changed the result of the erasure")
        need("done" not in said or seen["search before"].code == 1, "a finished erasure has left a payload")

        for probe in "open", "repeat", "append", "verify":
            succeeded(seen, probe)
        need(seen["search"].code == 1, "a repeated erasure has left a payload")
        events = stored(seen, "all")
        need_kept(
            events, {seq: number for seq, number in acknowledged(said).items() if seq not in self.CHOSEN}
        )
        need_extra(events)
        notices = [seq for seq, number in events.items() if number is None and seq not in self.CHOSEN]
        need(notices == [self.EVENTS + 1], f"there must be one notice, but the notices are {notices}")
        return before == erased
