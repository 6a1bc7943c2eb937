"""The file systems, and the little that the test must know about their blocks."""

from dataclasses import dataclass

from disk import Write

EXT4_JOURNAL = bytes.fromhex("c03b3998")
EXT4_COMMIT = EXT4_JOURNAL + bytes.fromhex("00000002")
XFS_LOG = bytes.fromhex("feedbabe")
XFS_METADATA = (b"XD", b"XAG", b"XFSB", b"AB3", b"IAB3", b"FIB3", b"R3FC", b"IN")
# Each block of btrfs's metadata has the id of the file system after its checksum.
BTRFS_ID = "5712a2d1-12e5-4000-8000-0123456789ab"
BTRFS_ID_BYTES = bytes.fromhex(BTRFS_ID.replace("-", ""))


@dataclass(frozen=True)
class FileSystem:
    name: str
    mkfs: str
    superblocks: frozenset[int] = frozenset()

    def is_never_torn(self, write: Write) -> bool:
        """If these blocks are torn, the file system itself may not mount."""
        return write.offset in self.superblocks or write.data.startswith((EXT4_COMMIT, *XFS_METADATA))

    def is_metadata(self, write: Write) -> bool:
        """A guess, which only decides how often such a write is chosen to fail."""
        is_logged = write.data.startswith((EXT4_JOURNAL, XFS_LOG))
        return is_logged or self.is_never_torn(write) or write.data[32:48] == BTRFS_ID_BYTES


EXT4 = FileSystem(
    "ext4",
    "mke2fs -q -t ext4 -b 4096 -N 2048 -E lazy_itable_init=0,lazy_journal_init=0",
    superblocks=frozenset({0}),
)
XFS = FileSystem("xfs", "mkfs.xfs -q")
BTRFS = FileSystem("btrfs", f"mkfs.btrfs -q -U {BTRFS_ID}", superblocks=frozenset({64 << 10, 64 << 20}))
FILE_SYSTEMS = {file_system.name: file_system for file_system in (EXT4, XFS, BTRFS)}
