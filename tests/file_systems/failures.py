"""Lets one request to the disk fail. The workload must continue without a reboot, and survive a power cut."""

import random
import re
from dataclasses import dataclass

from disk import Flush, Request, Write
from formats import BTRFS, FileSystem
from guest import Guest, Moment, Refused
from outcome import Outcome
from power_cuts import RUN_BEGINS, RUN_ENDS, end_processes, prepare, probe, record_run
from workloads.base import Workload, Wrong, need

# How many requests of each kind fail in turn. Most failures of the last two only stop the file system.
SAMPLES = {"write": 6, "metadata write": 1, "flush": 1}
# The second form is the sync before the direct write of a recovery, which reports both as one write.
FAILED_SYNC = re.compile(r"(sync|could not open segment \d+: write) failed: input/output error")


def kind_of(request: Request, file_system: FileSystem) -> str:
    if isinstance(request, Flush):
        return "flush"
    return "metadata write" if file_system.is_metadata(request) else "write"


@dataclass
class Failure:
    """Fails one request, after a number of others of its kind have passed."""

    file_system: FileSystem
    kind: str
    after: int
    requests: int = 0

    def __call__(self, request: Request) -> bool:
        if kind_of(request, self.file_system) != self.kind:
            return False
        self.requests += 1
        return self.requests == self.after + 1

    def has_happened(self) -> bool:
        return self.requests > self.after


def has_stopped(guest: Guest) -> bool:
    """Whether the file system itself accepts no more writes, as after a failure in its journal."""
    return guest.run("dd if=/dev/zero of=/mnt/alive count=1 conv=fsync && rm /mnt/alive").code != 0


def refusals_within_process(guest: Guest, since: int) -> int:
    return sum(line.startswith("refused: ") for line in guest.said(since))


def run_again(guest: Guest, workload: Workload, outcome: Outcome) -> None:
    try:
        workload.run(guest)
    except Refused as refusal:
        # btrfs can return the error of one failed write to the next process that syncs the file too.
        if guest.file_system != BTRFS or not FAILED_SYNC.search(str(refusal)):
            raise
        outcome.counts["errors that btrfs has repeated"] += 1
        end_processes(guest)
        workload.run(guest)


def run_until_it_works(guest: Guest, workload: Workload, failure: Failure, outcome: Outcome) -> None:
    """One failure may cause one refusal. Only a file system that has stopped is mounted again."""
    since = len(guest.log)
    try:
        workload.run(guest)
    except Refused as refusal:
        need(failure.has_happened(), f"refused without a failure: {refusal}")
        outcome.counts["refusals"] += 1
        end_processes(guest)
        if has_stopped(guest):
            outcome.counts["remounts"] += 1
            guest.unmount()
            guest.mount()
        else:
            need(refusals_within_process(guest, since) == 0, f"the process could not open again: {refusal}")
        run_again(guest, workload, outcome)
    else:
        outcome.counts["refusals"] += refusals_within_process(guest, since)
    need(refusals_within_process(guest, since) <= 1, "the process was refused again")


def cut_power_now(guest: Guest, start: Moment) -> list[str]:
    """Leaves only the flushed writes on the disk. Returns the lines that were printed."""
    said = guest.said()
    log = guest.log[start.log :]
    guest.unmount()
    guest.back_to(start)
    unflushed: list[Write] = []
    for entry in log:
        if isinstance(entry, Write):
            unflushed.append(entry)
        while isinstance(entry, Flush) and unflushed:
            guest.disk.write(unflushed.pop(0))
    return said


def try_failure(guest: Guest, workload: Workload, failure: Failure, outcome: Outcome) -> None:
    start = guest.now()
    guest.mount()
    guest.fails = failure
    try:
        run_until_it_works(guest, workload, failure, outcome)
        guest.fails = None
        end_processes(guest)
        said = cut_power_now(guest, start)
        guest.mount()
        workload.judge(probe(guest, workload), said)
    except (Refused, Wrong) as complaint:
        outcome.complaints.append(f"after the failure of {failure.kind} {failure.after + 1}: {complaint}")
    outcome.counts["failed requests"] += failure.has_happened()
    guest.fails = None
    end_processes(guest)
    guest.run("umount /mnt")
    guest.back_to(start)


def fail_requests(guest: Guest, file_system: FileSystem, workload: Workload, seed: int) -> Outcome:
    prepare(guest, file_system, workload)
    log = record_run(guest, workload, ignored_call=None)
    run = log[log.index(RUN_BEGINS) : log.index(RUN_ENDS)]
    kinds = [kind_of(entry, file_system) for entry in run if not isinstance(entry, str)]

    outcome = Outcome()
    chance = random.Random(seed)
    for kind, samples in SAMPLES.items():
        count = kinds.count(kind)
        for after in sorted(chance.sample(range(count), min(count, samples))):
            try_failure(guest, workload, Failure(file_system, kind, after), outcome)
    if not outcome.counts["refusals"]:
        outcome.complaints.append("no failure has reached the product")
    return outcome
