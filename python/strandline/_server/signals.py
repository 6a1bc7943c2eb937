"""Tells the errors of a signal handler from those of a socket, or of a library that wraps it.

In doubt, an error is that of the socket, because repeating a request to a server is harmless. The guest of a directory
has to assume the opposite.
"""

from __future__ import annotations

import inspect
import signal
from types import FrameType


def is_from_handler(error: BaseException) -> bool:
    """A handler leaves its frame in the traceback."""
    trace = error.__traceback__
    while trace and trace.tb_next:
        trace = trace.tb_next
        if _is_signal_handler(trace.tb_frame):
            return True
    return False


def _is_signal_handler(frame: FrameType) -> bool:
    """A handler of any form gets the interrupted frame. One that has deleted that argument is known by its code."""
    names, rest, _, values = inspect.getargvalues(frame)
    arguments = [values.get(name) for name in names]
    if rest and isinstance(values.get(rest), tuple):
        arguments += values[rest]
    if any(type(argument) is FrameType for argument in arguments):
        return True
    if all(name in values for name in [*names, rest] if name):
        return False
    handlers = map(signal.getsignal, signal.valid_signals())
    return any(getattr(handler, "__code__", None) is frame.f_code for handler in handlers)
