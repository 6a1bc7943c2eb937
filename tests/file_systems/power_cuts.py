"""Records a workload, builds the disks that a power cut could leave, and checks each one in the guest."""

import random
from collections.abc import Hashable, Iterator
from dataclasses import dataclass

from disk import Flush, Write
from formats import FileSystem
from guest import Entry, Guest, Moment, Refused
from outcome import Outcome
from workloads.base import Seen, Workload, Wrong

# A power cut tears writes at one of these sizes.
PIECE_BYTES = (512, 4096)
RUN_BEGINS = "the run begins"
RUN_ENDS = "the run ends"
LIST_FILES = "find /mnt -type d -print -o -exec md5sum {} +"


@dataclass(frozen=True)
class Control:
    """A broken promise below the product. The test must notice it."""

    workload: str
    ignores_flushes: bool = False
    ignored_call: str | None = None


CONTROLS = {
    "flush": Control("append", ignores_flushes=True),
    "fdatasync": Control("append", ignored_call="fdatasync"),
    # The product calls `fsync` only for directories.
    "directories": Control("backup", ignored_call="fsync"),
}


def prepare(guest: Guest, file_system: FileSystem, workload: Workload) -> Moment:
    guest.format(file_system)
    guest.mount()
    workload.prepare(guest)
    guest.unmount()
    return guest.now()


def probe(guest: Guest, workload: Workload) -> Seen:
    return {name: guest.run(command) for name, command in workload.probes().items()}


def end_processes(guest: Guest) -> None:
    """Ends all programs of a workload, so that the file system can be unmounted."""
    guest.run("killall -q -9 strandline map-file; exec 4>&- 5<&-; wait")


def torn(write: Write, piece_bytes: int) -> list[Write]:
    starts = range(0, len(write.data), piece_bytes)
    return [Write(write.offset + start, write.data[start : start + piece_bytes]) for start in starts]


def survivors(
    unflushed: list[Write], file_system: FileSystem, chance: random.Random
) -> Iterator[list[Write]]:
    """Yields none of the writes, and then a random part of them for each size of pieces."""
    yield []
    for piece_bytes in PIECE_BYTES:
        share = chance.choice([0.3, 0.6, 0.9])
        pieces = []
        for write in unflushed:
            # Half of the writes stay whole, or no commit of the file system would ever survive.
            stays_whole = file_system.is_never_torn(write) or (len(unflushed) > 1 and chance.random() < 0.5)
            pieces += [write] if stays_whole else torn(write, piece_bytes)
        if chosen := [piece for piece in pieces if chance.random() < share]:
            yield chosen


def states(guest: Guest, log: list[Entry], seed: int, ignores_flushes: bool) -> Iterator[list[str]]:
    """Sets the disk to each state before each flush. Yields the lines that were printed until then."""
    chance = random.Random(seed)
    said = guest.said()
    unflushed: list[Write] = []
    for entry in [*log, Flush()]:
        if isinstance(entry, str):
            said.append(entry)
        elif isinstance(entry, Write):
            unflushed.append(entry)
        else:
            flushed = guest.now()
            for writes in survivors(unflushed, guest.file_system, chance):
                for write in writes:
                    guest.disk.write(write)
                yield said
                guest.back_to(flushed)
            while unflushed and not ignores_flushes:
                guest.disk.write(unflushed.pop(0))


def record_run(guest: Guest, workload: Workload, ignored_call: str | None) -> list[Entry]:
    """Returns the log of a run, and undoes the run."""
    start = guest.now()
    guest.mount()
    if ignored_call:
        guest.must(f"export LD_PRELOAD=/data/no-{ignored_call}.so")
    guest.log.append(RUN_BEGINS)
    workload.run(guest)
    guest.log.append(RUN_ENDS)
    guest.must("unset LD_PRELOAD")
    end_processes(guest)
    workload.check_coverage(guest)
    guest.unmount()
    log = guest.log[start.log :]
    guest.back_to(start)
    return log


def cut_power(
    guest: Guest, file_system: FileSystem, workload: Workload, seed: int, control: Control | None = None
) -> Outcome:
    prepare(guest, file_system, workload)
    log = record_run(guest, workload, control.ignored_call if control else None)

    outcome = Outcome()
    # Equal files give equal results, so the probes run only once for them.
    seen_with: dict[frozenset[str], Seen] = {}
    results: set[Hashable] = set()
    for said in states(guest, log, seed, ignores_flushes=bool(control and control.ignores_flushes)):
        outcome.counts["states"] += 1
        place = f"state {outcome.counts['states']}"
        try:
            guest.mount()
            files = frozenset(guest.must(LIST_FILES))
        except Refused as refusal:
            # A control counts only if the checks of the product notice it.
            if control is None:
                outcome.complaints.append(f"{place}: {refusal}: {guest.run('dmesg | tail -n 3')}")
            guest.run("umount /mnt")
            continue

        if files not in seen_with:
            seen_with[files] = probe(guest, workload)
        guest.unmount()
        try:
            results.add(workload.judge(seen_with[files], said))
        except Wrong as complaint:
            outcome.complaints.append(f"{place}: {complaint}")
            if control:
                break
    outcome.counts["distinct states"] = len(seen_with)
    outcome.counts["results"] = len(results)
    return outcome
