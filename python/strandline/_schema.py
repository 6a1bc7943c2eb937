"""Derives the rules for reading stored events from pydantic's schema of a class, once for each class."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from datetime import date, datetime, time, timedelta
from types import FunctionType
from typing import Any, NamedTuple

import pydantic
from pydantic_core import SchemaValidator, core_schema

from ._decoding import Unfit

# pydantic takes a string of digits for seconds since 1970, and a month for 30 days.
_DIGITS = r"^[-+]?[0-9.]+([eE].*)?$"
_GUESSED: dict[str, tuple[type, str]] = {
    "date": (date, _DIGITS),
    "datetime": (datetime, _DIGITS),
    "timedelta": (timedelta, r"^[^T]*M"),
}
# The label of a step whose errors say nothing about the payload.
GUESS = "<guess>"
_CLOCKS = frozenset(["now", "time", "time_ns", "today", "utcnow"])
_NUMBERS = ("any", "decimal", "float", "fraction", "function-plain")
_SETTINGS = ("model_config", "__pydantic_config__", "__closed__")
_CHILDREN = ("choices", "definitions", "fields", "steps")


class _Scope(NamedTuple):
    """The settings that a value inherits from the types around it."""

    is_strict: bool
    ignores_unknown: bool
    # Whether a union chooses between this value and others.
    is_choice: bool = False


class Schema:
    """A validator for the stored events of a class, and the facts that decide which further checks they need."""

    def __init__(self, cls: type[pydantic.BaseModel]) -> None:
        self._cls = cls
        self._is_strict = bool(cls.model_config.get("strict"))
        self._config: Any = None
        # Whether a part converts its values, or keeps unknown members.
        self._is_loose = False
        # The kinds of pydantic's schemas, and the names of the classes and fields, at any depth.
        self.kinds: set[str] = set()
        self.names: set[str] = set()
        # A type whose validity depends on the clock or the machine.
        self.unstable_type: str | None = None

        cls.model_rebuild()
        self._choices = _referred_by_unions(cls.__pydantic_core_schema__)
        schema = self._adapt(cls.__pydantic_core_schema__, _Scope(self._is_strict, ignores_unknown=True))
        # pydantic would otherwise use the unchanged validator of each model.
        self.validator = SchemaValidator(schema, self._config, _use_prebuilt=False)
        self.may_round = self._is_loose or not self.kinds.isdisjoint(_NUMBERS)

    def _adapt(self, node: Any, scope: _Scope) -> Any:
        """Returns a copy of a part of the schema, with the rules for stored events."""
        if isinstance(node, (list, tuple)):
            return type(node)(self._adapt(item, scope) for item in node)
        if not isinstance(node, dict):
            return node

        schema = dict(node)
        self.kinds.add(schema.get("type", ""))
        if schema.get("type") == "union" or schema.get("ref") in self._choices:
            # Its unknown members may be all that tells a value from another choice.
            scope = scope._replace(ignores_unknown=False, is_choice=True)
        if "config" in schema:
            scope = self._configure(schema, scope)
        self._is_loose |= not schema.get("strict", scope.is_strict)
        if "fields" in schema:
            self.names.update(name for name in schema["fields"] if isinstance(name, str))
        if isinstance(alias := schema.get("validation_alias"), str):
            self.names.add(alias)

        for key, child in node.items():
            if key in _CHILDREN and isinstance(child, dict):
                schema[key] = {name: self._adapt(item, scope) for name, item in child.items()}
            elif key in _CHILDREN or key.endswith("schema"):
                schema[key] = self._adapt(child, scope)
        return self._stabilise(schema, scope)

    def _configure(self, schema: dict[str, Any], scope: _Scope) -> _Scope:
        """Gives a model, a dataclass or a typed dictionary the settings of the event, where it has none of its own."""
        cls = schema.get("cls")
        self.names.add(getattr(cls, "__name__", ""))
        config = schema["config"] = {"strict": self._is_strict, **schema["config"]}
        has_settings = any(getattr(cls, name, None) is not None for name in _SETTINGS)
        # A nested event has `forbid` from its base class, only to refuse a misspelt argument.
        is_event = hasattr(cls, "ERASABLE")
        ignores_unknown = cls is self._cls or (scope.ignores_unknown and (is_event or not has_settings))
        self._is_loose |= config.get("extra_fields_behavior") == "allow"
        # A later version of the writer may have added fields.
        if ignores_unknown and config.get("extra_fields_behavior") == "forbid":
            config["extra_fields_behavior"] = "ignore"
            schema.pop("extra_behavior", None)
        if scope.is_choice and cls is not self._cls and not _has_literal(schema):
            config.setdefault("extra_fields_behavior", "forbid")
        if cls is self._cls:
            self._config = config
        return _Scope(config["strict"], ignores_unknown)

    def _stabilise(self, schema: dict[str, Any], scope: _Scope) -> Any:
        """Makes one value depend on the payload alone."""
        kind = schema.get("type")
        function = schema.get("function", {}).get("function")
        if now_op := schema.pop("now_op", None):
            self.unstable_type = f"a {kind} in the {now_op}"
        if getattr(function, "__name__", None) == "import_string":
            self.unstable_type = "an ImportString"
        if getattr(function, "__qualname__", "").startswith("PathType."):
            self.unstable_type = "a path that must exist or be new"
            return core_schema.chain_schema([schema["schema"]], ref=schema.get("ref"))
        if schema.get("default_factory") not in (None, dict, list, set):
            schema["default_factory"] = _constant(schema["default_factory"])
        # pydantic takes a method for the default of a field with the same name.
        if isinstance(schema.get("default"), FunctionType):
            return schema["schema"]
        writes_numbers = self._cls.model_config.get("ser_json_temporal", "iso8601") != "iso8601"
        if kind in _GUESSED and schema.get("strict", scope.is_strict) and not writes_numbers:
            return _without_guess(schema)
        return schema


def _nodes(node: Any) -> Iterator[dict[str, Any]]:
    if isinstance(node, dict):
        yield node
        node = list(node.values())
    if isinstance(node, (list, tuple)):
        for child in node:
            yield from _nodes(child)


def _has_literal(schema: Any) -> bool:
    """Whether a field such as `kind: Literal["card"]` tells a model from other choices."""
    return any(node.get("type") == "literal" for node in _nodes(schema))


def _referred_by_unions(schema: Any) -> set[str]:
    """Returns the names of the shared definitions that a union uses, at any depth."""
    definitions = {node["ref"]: node for node in schema.get("definitions", ())}
    pending = [node for node in _nodes(schema) if node.get("type") == "union"]
    referred: set[str] = set()
    while pending:
        used = {node["schema_ref"] for node in _nodes(pending.pop()) if node.get("type") == "definition-ref"}
        pending += [definitions[name] for name in used - referred]
        referred |= used
    return referred


def _constant(factory: Callable[..., Any]) -> Callable[..., Any]:
    """Wraps a `default_factory`, so that a missing field cannot get a new id or the current time from each reader."""

    names = getattr(getattr(factory, "__code__", None), "co_names", ())
    reads_clock = not _CLOCKS.isdisjoint(names)

    def default(*other_fields: Any) -> Any:
        value = factory(*other_fields)
        may_be_now = (reads_clock or isinstance(value, (date, time))) and not other_fields
        if may_be_now or value != factory(*other_fields):
            raise Unfit("a field is missing, and its default_factory may change; give it a constant default")
        return value

    return default


def _without_guess(schema: dict[str, Any]) -> Any:
    """Leaves a string as it is if pydantic would guess its time, and then refuses it.

    A function before the parser would be slower, and would change the choice in a union.
    """
    cls, pattern = _GUESSED[schema["type"]]
    ref = schema.pop("ref", None)
    choices: Any = [(core_schema.str_schema(pattern=pattern, strict=True), GUESS), schema]
    first = core_schema.union_schema(choices, mode="left_to_right")
    return core_schema.chain_schema([first, core_schema.is_instance_schema(cls)], ref=ref)
