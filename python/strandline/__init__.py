"""A crash-safe event store. Begin with `open`, or use `strandline.eventsourcing` with the library of that name."""

from ._errors import (
    Closed,
    Conflict,
    Corrupt,
    Error,
    Locked,
    MissingEvents,
    Refused,
    ReusedRequestId,
    StalePosition,
    StorageError,
    Unavailable,
    Unconfirmed,
)
from ._journal import Journal, open
from ._named import NamedFollower
from ._reading import Feed, Selection
from ._states import State, States
from ._values import Condition, Event, Query, StoredEvent

__all__ = [
    "Closed",
    "Condition",
    "Conflict",
    "Corrupt",
    "Error",
    "Event",
    "Feed",
    "Journal",
    "Locked",
    "MissingEvents",
    "NamedFollower",
    "Query",
    "Refused",
    "ReusedRequestId",
    "Selection",
    "StalePosition",
    "State",
    "States",
    "StorageError",
    "StoredEvent",
    "Unavailable",
    "Unconfirmed",
    "open",
]

# Tracebacks and pickles get the public names.
for _name in __all__:
    _value = globals()[_name]
    if isinstance(_value, type) and issubclass(_value, Error):
        _value.__module__ = __name__
