"""Typed events, on pydantic. Install them with `pip install 'strandline[pydantic]'`."""

from __future__ import annotations

import dataclasses
import functools
import math
from collections import deque
from collections.abc import Iterable, Iterator, Mapping
from datetime import datetime, time
from decimal import Decimal
from fractions import Fraction
from typing import Any, ClassVar, get_args

from . import _arguments as check
from . import _native
from ._decoding import DecodeError, Unfit
from ._values import Event

try:
    import pydantic
    from pydantic_core import ErrorDetails, PydanticSerializationError, core_schema, from_json

    from ._schema import GUESS, Schema
except ModuleNotFoundError as error:
    raise ModuleNotFoundError(
        "strandline.typed needs pydantic; install it with `pip install 'strandline[pydantic]'`", name=error.name
    ) from None

if pydantic.VERSION.startswith("2.12."):
    raise ImportError("strandline.typed needs pydantic 2.13 or newer; run `pip install --upgrade pydantic`")

__all__ = ["DecodeError", "TypedEvent"]

_CAUSES_MAX = 5
# A float holds every integer below this one.
_EXACT_INTEGERS = 2**53
_PYDANTIC_ERRORS = frozenset(get_args(core_schema.ErrorType)) - {"assertion_error", "value_error"}
# The parts of pydantic's messages that can quote the payload.
_QUOTES = frozenset(["attribute", "encoding_error", "error", "tag", "tz_actual"])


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

    @classmethod
    def __pydantic_init_subclass__(cls, **arguments: Any) -> None:
        super().__pydantic_init_subclass__(**arguments)
        if "encode" in cls.model_fields:
            raise _hidden_method(cls, "encode")

    def tags(self) -> Iterable[str]:
        """Returns a tag for each entity that this event concerns."""
        raise NotImplementedError(f"{type(self).__name__} needs a method tags(), which names the entities of the event")

    def encode(self, *more_tags: str) -> Event:
        """Returns the event to append. Raises `ValueError` if a reader would not get an equal value back."""
        event_type, schema = _writable(type(self))
        if misspelt := self.model_fields_set - type(self).model_fields.keys() - set(self.model_extra or ()):
            raise ValueError(f"cannot encode an event of type `{event_type}`: it has no field {min(misspelt)!r}")
        try:
            data = _dump(self)
            read = self._parse(_native.content(data))
            is_same = _is_same(read, self)
        except (Unfit, ValueError, PydanticSerializationError) as error:
            # The writer has the value anyway, so it gets the whole message of a validator.
            raise ValueError(f"cannot encode an event of type `{event_type}`: {error.__cause__ or error}") from None
        if not is_same:
            changed = [f" in `{name}`" for name, part in self if not _is_same(getattr(read, name, None), part)]
            raise ValueError(
                f"cannot encode an event of type `{event_type}`: a reader would get another value back"
                f"{''.join(changed[:1])}; check for a NaN, an excluded or secret field, an ambiguous union, a validator "
                "that changes the value, a value whose type its field does not name, or a CloudEvent"
            )
        if "time" in schema.kinds and any(map(_loses_zone, _leaves(self))):
            raise ValueError(
                f"cannot encode an event of type `{event_type}`: a time of day would lose its zone; "
                "store the zone in another field"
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
        """Raises `Unfit` for a bad payload, whatever a validator has raised."""
        schema = _schema_of(cls)
        try:
            # These words are not JSON, but `json.dumps` writes them, and a nested model would accept them.
            if b"NaN" in content or b"Infinity" in content:
                _check_json(content)
            value: TypedEvent = schema.validator.validate_json(content.strip() or b"{}")
            if schema.may_round and (rounded := _native.rounded_numbers(content)) and _is_rounded(value, rounded):
                _check_same_text(value, content)
            return value
        except pydantic.ValidationError as error:
            causes = [_describe(details, schema) for details in error.errors() if GUESS not in details["loc"][-1:]]
            raise Unfit("; ".join(causes[:_CAUSES_MAX])) from error
        except Unfit:
            raise
        except Exception as error:
            raise Unfit(f"a validator has raised {type(error).__name__}") from error


_schema_of = functools.lru_cache(1024)(Schema)


@functools.lru_cache(1024)
def _writable(cls: type[TypedEvent]) -> tuple[str, Schema]:
    """Refuses a class that must not store events. It can still read those that it has stored before."""
    event_type = cls._event_type()
    if not hasattr(cls, "SOURCE") and "SOURCE" not in cls.model_fields:
        raise TypeError(f'{cls.__name__} needs a source, such as SOURCE = "/shop"')
    if "tags" in cls.model_fields:
        raise _hidden_method(cls, "tags")
    schema = _schema_of(cls)
    if schema.unstable_type:
        raise TypeError(
            f"{cls.__name__} has {schema.unstable_type}, whose validity depends on the clock or the machine; "
            "use the plain type, and check the value before you create the event"
        )
    return event_type, schema


def _hidden_method(cls: type, name: str) -> TypeError:
    return TypeError(
        f"the field `{name}` of {cls.__name__} hides the method {name}(); rename the field, "
        f'and keep its name in the payload with Field(alias="{name}")'
    )


def _describe(details: ErrorDetails, schema: Schema) -> str:
    """Returns the place and the cause of an error. A key or a message of a validator could be personal data."""
    place = ".".join(str(part) if part in schema.names or part in schema.kinds else "*" for part in details["loc"])
    kind = details["type"]
    if kind == "is_instance_of":
        cause = "the value has another type, or is a time in an ambiguous form, such as digits or months"
    elif kind not in _PYDANTIC_ERRORS:
        cause = "a validator has refused the value"
    elif kind == "json_invalid" or _QUOTES.isdisjoint(details.get("ctx", ())):
        cause = details["msg"]
    else:
        cause = f"the value is invalid ({kind})"
    return f"{place}: {cause}" if place else cause


def _check_json(content: bytes) -> None:
    try:
        from_json(content, allow_inf_nan=False)
    except ValueError as error:
        raise Unfit(f"Invalid JSON: {error}") from None


def _is_rounded(value: TypedEvent, rounded: list[tuple[float, str]]) -> bool:
    """Whether a value seems to have got one of the rounded numbers. Only a float may round, and only a fraction."""
    lost_in_float = set()
    fractions = {}
    for nearest, text in rounded:
        is_integer = text.lstrip("-").isdigit()
        if nearest == 0 or math.isinf(nearest) or (is_integer and text != f"{nearest:.0f}"):
            lost_in_float.add(nearest)
        if not is_integer:
            fractions[nearest] = text

    for leaf in _leaves(value):
        if isinstance(leaf, float) and leaf in lost_in_float:
            return True
        is_exact_type = isinstance(leaf, (Decimal, Fraction)) or type(leaf) is int and abs(leaf) >= _EXACT_INTEGERS
        if is_exact_type and (stored := fractions.get(_nearest_float(leaf))) and Decimal(stored) != leaf:
            return True
    return False


def _nearest_float(number: Decimal | Fraction | int) -> float:
    try:
        return float(number)
    except OverflowError:
        return math.inf


def _check_same_text(value: TypedEvent, content: bytes) -> None:
    """Refuses a value that seems rounded, unless it gives the same payload again. Two fields can be near each other."""
    if _dump(value) != content:
        raise Unfit("a number would be rounded; store it as a string, and read it as a Decimal")


def _dump(value: TypedEvent) -> bytes:
    return value.model_dump_json(by_alias=True, round_trip=True, warnings=False).encode()


def _leaves(value: Any) -> Iterator[Any]:
    """Yields the values inside of models and collections, at any depth."""
    parts: Iterable[Any]
    if isinstance(value, pydantic.BaseModel):
        parts = [part for _, part in pydantic.BaseModel.__iter__(value)]
    elif isinstance(value, Mapping):
        parts = value.items()
    elif isinstance(value, (list, tuple, set, frozenset, deque)):
        parts = value
    elif isinstance(value, pydantic.Secret):
        parts = [value.get_secret_value()]
    elif dataclasses.is_dataclass(value):
        parts = [getattr(value, field.name, None) for field in dataclasses.fields(value)]
    else:
        yield value
        return
    for part in parts:
        yield from _leaves(part)


def _loses_zone(value: Any) -> bool:
    """Whether this is a time of day whose offset depends on the date. It equals the same time without a zone."""
    return isinstance(value, time) and value.tzinfo is not None and value.utcoffset() is None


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
