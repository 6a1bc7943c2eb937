"""Tests the programs on real Linux file systems, below which the power is cut or requests fail.

The exit code is 1 if a promise was broken, or if a control went unnoticed.
"""

import argparse
import os
import subprocess
import sys
import tempfile
import time
from collections import Counter
from collections.abc import Callable, Iterator
from contextlib import closing, contextmanager
from functools import partial
from pathlib import Path

from failures import fail_requests
from formats import FILE_SYSTEMS, FileSystem
from full_disk import fill_disk
from guest import Guest, Refused
from outcome import Outcome
from packages import Packages
from power_cuts import CONTROLS, Control, cut_power, end_processes
from workloads import WORKLOADS
from workloads.events import FILES

REPOSITORY = Path(__file__).resolve().parents[2]
TARGET = Path(os.environ.get("CARGO_TARGET_DIR", REPOSITORY / "target")).resolve()
TOOLS = Path(os.environ.get("TOOLS", TARGET / "tools")).resolve()
PROGRAMS = ["strandline", "strandline-exchange", "reopening-writer", "trimming-session"]
EARLY_WRITE_BACK = "sysctl vm.dirty_writeback_centisecs=2 vm.dirty_expire_centisecs=1"
LATE_WRITE_BACK = "sysctl vm.dirty_writeback_centisecs=500 vm.dirty_expire_centisecs=3000"
COMPLAINTS_SHOWN = 5

Part = Callable[[Guest, FileSystem], Outcome]


def run_control(guest: Guest, file_system: FileSystem, control: Control, seed: int) -> Outcome:
    # Early write-back would make up for the missing sync.
    guest.must(LATE_WRITE_BACK)
    broken = cut_power(guest, file_system, WORKLOADS[control.workload], seed, control)
    if not broken.complaints:
        return Outcome(complaints=["the test has not noticed this control"])
    print(f"  noticed in {broken.complaints[0]}"[:200])
    return Outcome(Counter({"noticed controls": 1}))


def all_parts(seed: int) -> dict[str, Part]:
    parts: dict[str, Part] = {}
    for name, workload in WORKLOADS.items():
        if not workload.is_only_for_failures:
            parts[f"cuts/{name}"] = partial(cut_power, workload=workload, seed=seed)
    for name, workload in WORKLOADS.items():
        parts[f"failures/{name}"] = partial(fail_requests, workload=workload, seed=seed)
    parts["full"] = fill_disk
    for name, control in CONTROLS.items():
        parts[f"controls/{name}"] = partial(run_control, control=control, seed=seed)
    return parts


def parse_flags() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__, epilog=f"parts: {' '.join(all_parts(0))}")
    parser.add_argument(
        "parts", nargs="*", help="parts, or groups of them such as `cuts`; the default is all"
    )
    parser.add_argument("--fs", action="append", choices=FILE_SYSTEMS, help="file system; the default is all")
    parser.add_argument("--kernel", choices=["old", "recent"], help="the default is both")
    parser.add_argument("--seed", type=int, default=0, help="seed of the torn writes and the failed requests")
    parser.add_argument("--early-write-back", action="store_true", help="write unsynced data within 20 ms")
    parser.add_argument("--programs", type=Path, help="folder with built programs; the default builds them")
    flags = parser.parse_args()
    for word in flags.parts:
        if not any(is_chosen(name, [word]) for name in all_parts(0)):
            parser.error(f"there is no part `{word}`; --help lists them")
    return flags


def is_chosen(part: str, words: list[str]) -> bool:
    return not words or part in words or part.split("/")[0] in words


def build_programs() -> Path:
    packages = [f"--package=strandline-{name}" for name in ("cli", "exchange", "guest")]
    subprocess.run(["cargo", "build", "-q", "--locked", "--release", *packages], cwd=REPOSITORY, check=True)
    return TARGET / "release"


@contextmanager
def boot(packages: Packages, kernel: str, programs: Path) -> Iterator[Guest]:
    with tempfile.TemporaryDirectory() as work:
        initrd = Path(work, "initrd")
        packages.pack(initrd, kernel, [programs / name for name in PROGRAMS], FILES)
        with closing(Guest(packages, kernel, initrd)) as guest:
            guest.wait_for("booted", since=0)
            yield guest


def describe(counts: Counter[str]) -> str:
    return ", ".join(f"{count:,} {name}" for name, count in counts.items() if count)


def run_part(guest: Guest, part: Part, file_system: FileSystem) -> Outcome:
    try:
        return part(guest, file_system)
    except Refused as refusal:
        guest.run("unset LD_PRELOAD")
        end_processes(guest)
        guest.run("umount /mnt")
        return Outcome(complaints=[f"without a fault: {refusal}"])


def run_parts(guest: Guest, flags: argparse.Namespace, total: Outcome) -> None:
    for name, part in all_parts(flags.seed).items():
        if not is_chosen(name, flags.parts):
            continue
        for file_system in flags.fs or FILE_SYSTEMS:
            start = time.monotonic()
            guest.must(EARLY_WRITE_BACK if flags.early_write_back else LATE_WRITE_BACK)
            outcome = run_part(guest, part, FILE_SYSTEMS[file_system])
            verdict = f"{len(outcome.complaints)} WRONG" if outcome.complaints else "ok"
            seconds = time.monotonic() - start
            print(f"{name} on {file_system}: {describe(outcome.counts)}; {verdict} in {seconds:.0f} s")
            for complaint in outcome.complaints[:COMPLAINTS_SHOWN]:
                print(f"  {complaint}")
            sys.stdout.flush()
            total.counts += outcome.counts
            total.complaints += outcome.complaints


def main() -> int:
    flags = parse_flags()
    programs = flags.programs or build_programs()
    packages = Packages(TOOLS / "guest")
    kernels = [release for age, release in packages.kernels().items() if flags.kernel in (age, None)]

    total = Outcome()
    for kernel in kernels:
        print(f"== Linux {kernel}", flush=True)
        with boot(packages, kernel, programs) as guest:
            run_parts(guest, flags, total)

    versions = " and ".join(kernel.replace("+", "-").split("-")[0] for kernel in kernels)
    verdict = f"{len(total.complaints)} violations" if total.complaints else "no violation"
    print(f"Linux {versions}: {describe(total.counts)}; {verdict}")
    return 1 if total.complaints else 0


if __name__ == "__main__":
    sys.exit(main())
