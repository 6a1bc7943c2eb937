"""Strandline as the store of the library `eventsourcing`.

Set `PERSISTENCE_MODULE=strandline.eventsourcing`, and name a directory in `STRANDLINE_PATH`.
"""

from importlib.util import find_spec

_ADVICE = "strandline.eventsourcing needs eventsourcing>=9.5.6,<10; run: pip install 'strandline[eventsourcing]'"

if find_spec("eventsourcing") is None:
    raise ModuleNotFoundError(_ADVICE, name="eventsourcing")

try:
    from ._classic import AggregateRecorder, ApplicationRecorder, ProcessRecorder, TrackingRecorder
    from ._dcb import DCBRecorder
    from ._factory import Factory
except (ImportError, AttributeError, TypeError) as error:
    raise ImportError(f"{error}; {_ADVICE}", name="eventsourcing") from error

__all__ = ["AggregateRecorder", "ApplicationRecorder", "DCBRecorder", "Factory", "ProcessRecorder", "TrackingRecorder"]

# The library names a class by its module.
for _name in __all__:
    globals()[_name].__module__ = __name__
