"""Typed events, on pydantic. Install them with `pip install 'strandline[pydantic]'`."""

from __future__ import annotations

from collections.abc import Iterable
from datetime import datetime
from typing import Any, ClassVar

from . import _arguments as check
from . import _native
from ._values import Event

try:
    import pydantic
    from pydantic_core import PydanticSerializationError, from_json
except ModuleNotFoundError as error:
    raise ModuleNotFoundError(
        "strandline.typed needs pydantic; install it with `pip install 'strandline[pydantic]'`", name=error.name
    ) from None

__all__ = ["TypedEvent"]


class TypedEvent(pydantic.BaseModel):
    """The base of a class of events. Its fields are the JSON payload, and `StoredEvent.decode` reads them back.

    Each class sets its own `TYPE`, and has a `SOURCE` and `tags`. If it is `ERASABLE`, an erased event of the class
    decodes to `None`. Values are immutable, and fields are strict, so `"5"` and `1.5` are not an `int`.
    """

    # An error must not copy personal data into a log, where no erasure reaches it.
    model_config = pydantic.ConfigDict(
        frozen=True, strict=True, allow_inf_nan=False, extra="forbid", hide_input_in_errors=True
    )

    TYPE: ClassVar[str]
    SOURCE: ClassVar[str]
    ERASABLE: ClassVar[bool] = False

    def tags(self) -> Iterable[str]:
        """Returns a tag for each entity that this event concerns."""
        raise NotImplementedError(f"{type(self).__name__} needs a method tags(), which names the entities of the event")

    def encode(self, *more_tags: str) -> Event:
        """Returns the event to append. Raises `ValueError` if a reader would not get an equal value back."""
        event_type = self._event_type()
        if not hasattr(self, "SOURCE"):
            raise TypeError(f'{type(self).__name__} needs a source, such as SOURCE = "/shop"')
        if misspelt := self.model_fields_set - type(self).model_fields.keys() - set(self.model_extra or ()):
            raise ValueError(f"cannot encode an event of type `{event_type}`: it has no field {min(misspelt)!r}")
        try:
            data = self.model_dump_json(by_alias=True, round_trip=True, warnings=False).encode()
            is_same = _is_same(self._parse(_native.content(data)), self)
        except (ValueError, PydanticSerializationError) as error:
            raise ValueError(f"cannot encode an event of type `{event_type}`: {error}") from None
        if not is_same:
            raise ValueError(
                f"cannot encode an event of type `{event_type}`: a reader would get another value back; "
                "check for a NaN, an excluded field, a value whose type its field does not name, or a CloudEvent"
            )
        return Event(event_type, self.SOURCE, data, check.texts("tags()", self.tags()) + more_tags)

    @classmethod
    def _event_type(cls) -> str:
        # With an inherited type, readers would take the event for one of the base class.
        if "TYPE" not in vars(cls):
            raise TypeError(
                f'{cls.__name__} needs a type of its own, such as TYPE = "ticket.sold", without an annotation'
            )
        return cls.TYPE

    @classmethod
    def _parse(cls, content: bytes) -> TypedEvent:
        # These words are not JSON, but `json.dumps` writes them, and a nested model would accept them.
        if b"NaN" in content or b"Infinity" in content:
            from_json(content, allow_inf_nan=False)
        # As an argument, this setting reaches nested models too.
        strict = cls.model_config.get("strict") or None
        # A later version of the writer may have added fields.
        return cls.model_validate_json(content.strip() or b"{}", strict=strict, extra="ignore")


def _is_same(read: Any, value: Any) -> bool:
    """Works like `==`, which never holds for a local time in the hour that repeats when the clocks go back."""
    if read == value:
        return True
    if type(read) is not type(value):
        return False
    if isinstance(value, datetime):
        return bool(read.isoformat() == value.isoformat())
    if isinstance(value, pydantic.BaseModel):
        return _is_same(dict(read), dict(value))
    if isinstance(value, dict):
        return read.keys() == value.keys() and all(_is_same(read[key], value[key]) for key in value)
    if isinstance(value, (list, tuple)):
        return len(read) == len(value) and all(map(_is_same, read, value))
    return False
