"""Debian's unpacked packages, and the initial RAM disk that is made from them."""

import lzma
import os
import re
import shutil
import subprocess
from pathlib import Path

HERE = Path(__file__).resolve().parent
MODULES = "virtio_pci virtio_blk virtio_console xfs btrfs"
INIT = """#!/bin/busybox sh
/bin/busybox --install -s /bin
mount -t proc proc /proc
mount -t sysfs sys /sys
mount -t devtmpfs dev /dev
for module in /modules/*; do insmod $module; done
ip link set lo up
until [ -e /dev/vda -a -e /dev/vport*p1 ]; do usleep 50000; done
exec 3<>$(echo /dev/vport*p1)
echo booted >&3
exec sh <&3 >&3 2>&3
"""


class Packages:
    def __init__(self, root: Path) -> None:
        if not root.exists():
            subprocess.run([HERE / "unpack.sh", root], check=True)
        self.root = root
        self.environment = os.environ | {
            "PATH": f"{root}/sbin:{root}/usr/sbin:{root}/bin:{root}/usr/bin:{os.environ['PATH']}",
            "LD_LIBRARY_PATH": f"{root}/usr/lib/x86_64-linux-gnu:{root}/lib/x86_64-linux-gnu",
            "QEMU_MODULE_DIR": f"{root}/usr/lib/x86_64-linux-gnu/qemu",
        }

    def kernels(self) -> dict[str, str]:
        """Returns the releases of the `old` and the `recent` kernel."""
        releases = [path.name.removeprefix("vmlinuz-") for path in self.root.glob("boot/vmlinuz-*")]
        old, recent = sorted(releases, key=lambda name: [int(part) for part in re.findall(r"\d+", name)])
        return {"old": old, "recent": recent}

    def run(self, command: str, folder: Path | None = None) -> str:
        """Runs a command on the host, where it can use the unpacked tools."""
        return subprocess.check_output(["bash", "-c", command], cwd=folder, env=self.environment, text=True)

    def pack(self, initrd: Path, kernel: str, programs: list[Path], files: dict[str, bytes]) -> None:
        """Writes a RAM disk with the `programs` in /bin, and the `files` in /data."""
        tree = initrd.with_suffix(".tree")
        for name in "bin", "data", "dev", "mnt", "modules", "proc", "sys", "tmp":
            (tree / name).mkdir(parents=True)
        (tree / "init").write_text(INIT)
        (tree / "init").chmod(0o755)
        for name, content in files.items():
            (tree / "data" / name).write_bytes(content)
        for index, module in enumerate(self._modules(kernel)):
            (tree / f"modules/{index:02}.ko").write_bytes(module)

        shutil.copy(self.root / "bin/busybox", tree / "bin")
        for program in programs:
            copy_with_libraries(program, tree)
        subprocess.run(["cc", HERE / "programs/map_file.c", "-o", tree / "bin/map-file"], check=True)
        for call in "fsync", "fdatasync":
            compiler = ["cc", "-shared", f"-DCALL={call}", str(HERE / "programs/no_sync.c")]
            subprocess.run([*compiler, "-o", tree / f"data/no-{call}.so"], check=True)

        self.run(f"find . | busybox cpio -o -H newc >../{initrd.name} 2>/dev/null", tree)
        shutil.rmtree(tree)

    def _modules(self, kernel: str) -> list[bytes]:
        """Returns the modules that the guest needs, each after those that it depends on."""
        # The links of the package `kmod` lead to the programs of the host.
        if not (self.root / f"lib/modules/{kernel}/modules.dep").exists():
            self.run(f"exec -a depmod kmod -b . {kernel}", self.root)
        needed = self.run(f"exec -a modprobe kmod --show-depends -a -d . -S {kernel} {MODULES}", self.root)
        modules = []
        for path in dict.fromkeys(re.findall(r"insmod (.*\.ko\S*)", needed)):
            module = (self.root / path).read_bytes()
            modules.append(lzma.decompress(module) if path.endswith(".xz") else module)
        return modules


def copy_with_libraries(program: Path, tree: Path) -> None:
    shutil.copy(program, tree / "bin")
    for library in re.findall(r"/(\S+) \(0x", subprocess.check_output(["ldd", program], text=True)):
        (tree / library).parent.mkdir(parents=True, exist_ok=True)
        shutil.copy(f"/{library}", tree / library)
