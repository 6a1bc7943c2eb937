"""Finds out whether the lock of a directory proves that its earlier owners are gone.

The owner of a shared directory gives up the lock before a fork, and its followers continue as those of a guest. So each
such owner also takes a read lock of another kind, which it keeps until it closes the directory. Only Linux has one.
"""

from __future__ import annotations

import os
import struct
import sys

# The type, the origin, the start, the length and the process of a `struct flock`.
_FLOCK = struct.Struct("hhqqi4x")


def new_lock_id(path: str, shared_folder: int | None) -> int | None:
    """Returns a random number for a new owner, or `None` if its lock proves nothing."""
    try:
        is_alone = _is_alone(path, shared_folder)
    except OSError:
        return None
    return int.from_bytes(os.urandom(8), "little") if is_alone else None


if sys.platform == "linux":
    import fcntl

    def _is_alone(path: str, shared_folder: int | None) -> bool:
        # A test through `shared_folder` would overlook the parent of a fork, which has the same descriptor.
        probe = os.open(path, os.O_RDONLY)
        try:
            found = fcntl.fcntl(probe, fcntl.F_OFD_GETLK, _FLOCK.pack(fcntl.F_WRLCK, os.SEEK_SET, 0, 0, 0))
        finally:
            os.close(probe)
        kind, *_ = _FLOCK.unpack(found)
        is_alone = bool(kind == fcntl.F_UNLCK)
        if is_alone and shared_folder is not None:
            fcntl.fcntl(shared_folder, fcntl.F_OFD_SETLK, _FLOCK.pack(fcntl.F_RDLCK, os.SEEK_SET, 0, 0, 0))
        return is_alone

else:

    def _is_alone(path: str, shared_folder: int | None) -> bool:
        return shared_folder is None
