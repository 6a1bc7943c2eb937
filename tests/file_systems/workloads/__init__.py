"""The workloads, by the names that the command accepts."""

from .appends import Append, BesideReaders, InOneProcess, Preallocated, Recover, Reopened
from .base import Workload
from .buses import Bus, Retention
from .changes import Compact, Erase
from .copies import Backup, Restore
from .sessions import Session, SessionTrim

WORKLOADS: dict[str, Workload] = {
    "append": Append(),
    "reopened": Reopened(),
    "preallocated": Preallocated(),
    "beside-readers": BesideReaders(),
    "in-one-process": InOneProcess(),
    "recover": Recover(),
    "bus": Bus(),
    "retention": Retention(),
    "session": Session(),
    "session-trim": SessionTrim(),
    "backup": Backup(),
    "restore": Restore(),
    "compact": Compact(),
    "erase": Erase(),
}
