"""Appends to a journal, and the ways of opening it again."""

import re
from collections.abc import Hashable

from guest import Guest

from .base import JOURNAL, Seen, Workload, need, need_sound_or_torn, succeeded
from .events import EXTRA_FILE, RECORD, Stored, Writer, acknowledged, need_extra, need_kept, record, stored

NEWEST_SEGMENT = f"$(ls {JOURNAL}/*.seg | tail -n 1)"


class Appending(Workload):
    """After a power cut, the journal has all acknowledged events, and takes another one."""

    def probes(self) -> dict[str, str]:
        return {
            "verify before": f"strandline verify {JOURNAL}",
            "append": f"{RECORD} {EXTRA_FILE}",
            "all": f"strandline cat {JOURNAL}",
            "verify": f"strandline verify {JOURNAL}",
        }

    def judge(self, seen: Seen, said: list[str]) -> Hashable:
        return len(self.kept(seen, said))

    def kept(self, seen: Seen, said: list[str], may_drop: int = 0) -> Stored:
        promised = acknowledged(said)
        if promised:
            need_sound_or_torn(seen, "verify before")
        succeeded(seen, "append")
        succeeded(seen, "verify")
        events = stored(seen, "all")
        need_kept(events, promised, may_drop)
        need_extra(events)
        return events


class Append(Appending):
    """Three writers of a new journal in turn, with tags, rotation and index files. The second is killed."""

    def run(self, guest: Guest) -> None:
        self._write(guest, commits=7).close()
        self._write(guest, commits=3).kill()
        self._write(guest, commits=5).close()

    def _write(self, guest: Guest, commits: int) -> Writer:
        writer = Writer(guest)
        for commit in range(commits):
            writer.append(1 + commit % 3)
            if commit % 6 == 2:
                # An idle journal writes a mark.
                guest.must("usleep 120000")
        return writer

    def check_coverage(self, guest: Guest) -> None:
        guest.must(f"ls {JOURNAL}/*.index")

    def probes(self) -> dict[str, str]:
        return super().probes() | {"tag": f"strandline cat {JOURNAL} --verify quick --tag k:1"}

    def judge(self, seen: Seen, said: list[str]) -> Hashable:
        events = self.kept(seen, said)
        tagged = {seq: number for seq, number in events.items() if number and number % 3 == 1}
        need(stored(seen, "tag") == tagged, "the index disagrees with the events")
        return len(events)


class Recover(Appending):
    """A writer recovers from a kill and a torn write."""

    def prepare(self, guest: Guest) -> None:
        writer = Writer(guest)
        writer.append(14)
        writer.kill()
        report = guest.must(f"strandline verify {JOURNAL} --json")[0]
        end = re.findall(r'"offset":(\d+)', report)[-1]
        guest.must(f"dd if={EXTRA_FILE} of={NEWEST_SEGMENT} bs=1 count=100 seek={end} conv=notrunc")

    def run(self, guest: Guest) -> None:
        record(guest, 3)

    def check_coverage(self, guest: Guest) -> None:
        guest.must(f"ls {JOURNAL}/*.torn-*")


class Reopened(Appending):
    """The first commits after an opening grow the file. If one fails, a new process continues."""

    is_only_for_failures = True
    writer = f"strandline record {JOURNAL} --ack"

    def prepare(self, guest: Guest) -> None:
        record(guest, 3, f"strandline record {JOURNAL}")

    def run(self, guest: Guest) -> None:
        writer = Writer(guest, self.writer)
        for _ in range(4):
            writer.append()
        writer.close()


class Preallocated(Reopened):
    """The same in a new journal, whose commits overwrite zeros. The kernel caches these in large units."""

    def prepare(self, guest: Guest) -> None:
        pass


class BesideReaders(Reopened):
    """The same, while one process follows the journal, and another keeps its pages in the cache."""

    def run(self, guest: Guest) -> None:
        since = len(guest.log)
        guest.must(f"strandline tail {JOURNAL} --follow >/dev/null 2>&1 &")
        guest.must(f"map-file {NEWEST_SEGMENT} &")
        guest.wait_for("mapped", since)
        super().run(guest)


class InOneProcess(Reopened):
    """The same, but the process opens the store again by itself."""

    writer = f"reopening-writer {JOURNAL}"
