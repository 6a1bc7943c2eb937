"""Strandline as the store of the library `eventsourcing`.

Set `PERSISTENCE_MODULE=strandline.eventsourcing`, and name a directory in `STRANDLINE_PATH`.
"""

from importlib.util import find_spec

if find_spec("eventsourcing") is None:
    raise ModuleNotFoundError("install the extra: pip install 'strandline[eventsourcing]'", name="eventsourcing")

from ._classic import AggregateRecorder, ApplicationRecorder, ProcessRecorder, TrackingRecorder
from ._dcb import DCBRecorder
from ._factory import Factory

__all__ = ["AggregateRecorder", "ApplicationRecorder", "DCBRecorder", "Factory", "ProcessRecorder", "TrackingRecorder"]

# The library names a class by its module.
for _name in __all__:
    globals()[_name].__module__ = __name__
