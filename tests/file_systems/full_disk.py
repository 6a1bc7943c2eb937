"""Another file fills the disk below a server. The server refuses events, and recovers when there is space."""

from formats import FileSystem
from guest import Guest, Refused
from outcome import Outcome
from power_cuts import end_processes
from workloads.base import JOURNAL, Wrong, need
from workloads.buses import STOP, publish_batch, serve
from workloads.events import acknowledged, need_kept, record, stored

SERVE = serve(max_size="none")
THROUGH = 60
FREE = "rm /mnt/filler*; sync; sleep 1; sync"


def fill(guest: Guest) -> None:
    guest.run("fallocate -l $(($(stat -f -c '%a * %S' /mnt) - 1000000)) /mnt/filler")
    # A single file would leave a block free on btrfs.
    output = guest.run("for attempt in 1 2 3; do dd if=/dev/zero bs=4k >>/mnt/filler.end; sync; done")
    need("No space left" in str(output.lines), f"the disk is not full: {output}")


def publish_until_refused(guest: Guest) -> None:
    try:
        for _ in range(25):
            publish_batch(guest)
    except Refused as refusal:
        need(" 507 " in str(refusal), f"a publish on a full disk: {refusal}")
    else:
        raise Wrong("the full disk has refused no publish")


def run_on_full_disk(guest: Guest, command: str, outcome: Outcome) -> None:
    """The command must work, or do so after the few kilobytes that its error asks for are freed."""
    guest.must("rm -f /mnt/filler*; sync; dd if=/dev/zero of=/mnt/other bs=16k count=1 conv=fsync")
    fill(guest)
    output = guest.run(command)
    if output.code != 0:
        need("elsewhere" in str(output.lines), f"`{command}` names no way out: {output}")
        outcome.counts["requests for space"] += 1
        guest.must("rm /mnt/other; sync")
        guest.must(command)


def exhaust_space(guest: Guest, outcome: Outcome) -> None:
    for _ in range(8):
        record(guest, 10, f"strandline record {JOURNAL} --segment-size 64KiB")
    guest.must(SERVE)
    fill(guest)
    publish_until_refused(guest)
    guest.must(FREE)
    publish_batch(guest)

    guest.must("kill -9 $server; wait")
    run_on_full_disk(guest, f"{SERVE} && {STOP}", outcome)
    run_on_full_disk(guest, f"strandline compact {JOURNAL} --through {THROUGH}", outcome)
    guest.must(FREE)
    guest.must(SERVE)
    publish_batch(guest)
    guest.must(STOP)

    guest.unmount()
    guest.mount()
    promised = acknowledged(guest.said())
    guest.must(f"strandline verify {JOURNAL}")
    events = stored({"all": guest.run(f"strandline cat {JOURNAL}")}, "all")
    need_kept(events, promised, may_drop=THROUGH)
    need([min(events), max(events)] == [THROUGH + 1, max(promised)], f"the stored events are {[*events]}")


def fill_disk(guest: Guest, file_system: FileSystem) -> Outcome:
    outcome = Outcome()
    outcome.counts["full disks"] = 1
    guest.format(file_system)
    guest.mount()
    try:
        exhaust_space(guest, outcome)
    except (Refused, Wrong) as complaint:
        outcome.complaints.append(str(complaint))
    end_processes(guest)
    guest.unmount()
    return outcome
