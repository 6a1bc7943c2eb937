"""An emulated Linux machine, whose only disk is in this process.

One thread serves both the disk and the shell of the guest. It reads the output of the shell before each
request to the disk, so one log has the writes, the flushes and the printed acknowledgements in their order.
"""

import re
import select
import socket
import subprocess
import time
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path

from disk import DISK_BYTES, Disk, NbdServer, Request
from formats import EXT4, FileSystem
from packages import Packages

# Only a guest that hangs needs that long.
PATIENCE_SECONDS = 120
# With fixed addresses, the emulator translates a program once, and not at each start.
KERNEL_OPTIONS = (
    "console=ttyS0 loglevel=3 panic=-1 norandmaps mitigations=off init_on_alloc=0 cryptomgr.notests "
    "tsc=reliable no_timer_check nowatchdog"
)

# A request that has succeeded, or a printed line.
Entry = Request | str


@dataclass(frozen=True)
class Output:
    code: int
    lines: list[str]

    def __str__(self) -> str:
        return f"exit code {self.code}: {' | '.join(line[:400] for line in self.lines[-3:])}"


class Refused(Exception):
    """A command in the guest has failed."""


@dataclass(frozen=True)
class Moment:
    """A state of the unmounted disk, and the length of the log that led to it."""

    disk: int
    log: int


class Guest:
    def __init__(self, packages: Packages, kernel: str, initrd: Path) -> None:
        self.disk = Disk()
        self.file_system = EXT4
        self.log: list[Entry] = []
        self.fails: Callable[[Request], bool] | None = None
        self._packages = packages
        self._work = initrd.parent
        self._partial_line = b""

        disk_end, emulated_disk = socket.socketpair()
        self._shell, emulated_shell = socket.socketpair()
        self._server = NbdServer(disk_end)
        with emulated_disk, emulated_shell:
            self._emulator = self._start(kernel, initrd, emulated_disk.fileno(), emulated_shell.fileno())

    def _start(self, kernel: str, initrd: Path, disk: int, shell: int) -> subprocess.Popen[bytes]:
        root = self._packages.root
        command = [
            "qemu-system-x86_64",
            *("-accel", "tcg", "-cpu", "Nehalem", "-smp", "1", "-m", "768"),
            *("-nodefaults", "-no-reboot", "-display", "none"),
            *("-L", f"{root}/usr/share/qemu", "-L", f"{root}/usr/share/seabios"),
            *("-kernel", f"{root}/boot/vmlinuz-{kernel}", "-initrd", str(initrd), "-append", KERNEL_OPTIONS),
            *("-serial", f"file:{self._work}/console"),
            *("-blockdev", f"driver=nbd,node-name=disk,server.type=fd,server.str={disk}"),
            *(
                "-device",
                "virtio-blk-pci,drive=disk,write-cache=on,werror=report,discard=off,write-zeroes=off",
            ),
            *("-chardev", f"socket,id=shell,fd={shell}"),
            *("-device", "virtio-serial-pci", "-device", "virtserialport,chardev=shell"),
        ]
        environment = self._packages.environment
        return subprocess.Popen(command, env=environment, stdin=subprocess.DEVNULL, pass_fds=[disk, shell])

    def close(self) -> None:
        self._emulator.kill()
        self._emulator.wait()

    def format(self, file_system: FileSystem) -> None:
        self._packages.run(f"truncate -s {DISK_BYTES} image && {file_system.mkfs} image", self._work)
        self.disk = Disk(self._work / "image")
        (self._work / "image").unlink()
        self.file_system = file_system
        self.log = []

    def mount(self) -> None:
        self.must(f"mount -t {self.file_system.name} /dev/vda /mnt")

    def unmount(self) -> None:
        self.must("umount /mnt")

    def now(self) -> Moment:
        return Moment(self.disk.now(), len(self.log))

    def back_to(self, moment: Moment) -> None:
        self.disk.back_to(moment.disk)
        del self.log[moment.log :]

    def said(self, since: int = 0) -> list[str]:
        """Returns the printed lines from this position of the log on."""
        return [entry for entry in self.log[since:] if isinstance(entry, str)]

    def run(self, command: str) -> Output:
        since = len(self.log)
        self._shell.sendall(f'{{ {command}\n}} </dev/null; echo "\n@@ $?"\n'.encode())
        code = int(self.wait_for(r"@@ (\d+)", since)[1])
        return Output(code, [line for line in self.said(since) if not line.startswith("@@ ")])

    def must(self, command: str) -> list[str]:
        output = self.run(command)
        if output.code != 0:
            raise Refused(f"`{command}`: {output}")
        return output.lines

    def wait_for(self, pattern: str, since: int) -> re.Match[str]:
        """Serves the disk until a line matches, from this position of the log on."""
        deadline = time.monotonic() + PATIENCE_SECONDS
        while time.monotonic() < deadline:
            for line in self.said(since):
                if found := re.fullmatch(pattern, line):
                    return found
            since = len(self.log)
            ready, _, _ = select.select([self._server.connection, self._shell], [], [], 1)
            if self._server.connection in ready:
                self._server.serve_one(self.disk, self._accepts)
            else:
                self._listen()
        console = (self._work / "console").read_text(errors="replace")[-2000:]
        raise TimeoutError(
            f"no line matches {pattern!r}, only {self.said()[-5:]}; the console has: {console}"
        )

    def _accepts(self, request: Request) -> bool:
        self._listen()
        if self.fails is not None and self.fails(request):
            return False
        self.log.append(request)
        return True

    def _listen(self) -> None:
        while select.select([self._shell], [], [], 0)[0] and (data := self._shell.recv(1 << 20)):
            *lines, self._partial_line = (self._partial_line + data).split(b"\n")
            self.log += [line.decode(errors="replace") for line in lines if line]
