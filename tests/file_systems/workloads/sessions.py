"""Sessions of the sample exchange. A resumed session must equal one that was never interrupted."""

import re
from collections.abc import Hashable

from guest import Guest

from .base import JOURNAL, Seen, Workload, highest, need, need_sound_or_torn, succeeded


class Session(Workload):
    """A session with snapshots."""

    command = "strandline-exchange run {} --deterministic --commands 100 --snapshot-every 40 --answered"

    def prepare(self, guest: Guest) -> None:
        guest.must(f"rm -rf /tmp/whole; {self.command.format('/tmp/whole')} >/dev/null")
        guest.must("strandline-exchange replay-check /tmp/whole | grep sha256")

    def run(self, guest: Guest) -> None:
        guest.must(self.command.format(JOURNAL))

    def check_coverage(self, guest: Guest) -> None:
        guest.must(f"ls {JOURNAL}/state-*.seg")

    def probes(self) -> dict[str, str]:
        return {
            "verify before": f"strandline verify {JOURNAL}",
            "resume": self.command.format(JOURNAL),
            "replay": f"strandline-exchange replay-check {JOURNAL}",
            "verify": f"strandline verify {JOURNAL}",
        }

    def judge(self, seen: Seen, said: list[str]) -> Hashable:
        # Resuming would submit a lost command again, so the commands are counted before it.
        found = re.search(r": input .*?\(\d+\.\.(\d+)\)", "\n".join(seen["verify before"].lines))
        count = int(found[1]) if found else 0
        answered = highest(said)
        need(count >= answered, f"{answered} commands were answered, but {count} are left")
        if answered:
            need_sound_or_torn(seen, "verify before")
        succeeded(seen, "resume")
        succeeded(seen, "verify")
        digest = next(line for line in said if line.startswith("sha256"))
        need(digest in succeeded(seen, "replay"), "the resumed session has another digest")
        return count


class SessionTrim(Session):
    """A session that deletes the commands and events before its snapshots."""

    command = "trimming-session {}"

    def check_coverage(self, guest: Guest) -> None:
        for oldest in f"input-{0:020}.seg", f"events-{1:020}.seg":
            guest.must(f"! ls {JOURNAL}/{oldest}")
