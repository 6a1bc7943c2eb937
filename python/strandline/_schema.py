"""Derives the rules for reading stored events from pydantic's schema of a class, once for each class."""

from __future__ import annotations

from collections.abc import Callable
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
_SETTINGS = ("model_config", "__pydantic_config__", "__closed__")
_CHILDREN = ("choices", "definitions", "fields", "steps")


class _Scope(NamedTuple):
    """The settings that a value inherits from the types around it."""

    is_strict: bool
    ignores_unknown: bool


class Schema:
    """A validator for the stored events of a class, and the facts that decide which further checks they need."""

    def __init__(self, cls: type[pydantic.BaseModel]) -> None:
        self._cls = cls
        self._is_strict = bool(cls.model_config.get("strict"))
        self._config: Any = None
        # The kinds of pydantic's schemas, and the names of the fields, at any depth.
        self.kinds: set[str] = set()
        self.names: set[str] = set()
        # A type whose validity depends on the clock or the machine.
        self.unstable_type: str | None = None

        cls.model_rebuild()
        schema = self._adapt(cls.__pydantic_core_schema__, _Scope(self._is_strict, ignores_unknown=False))
        # pydantic would otherwise use the unchanged validator of each model.
        self.validator = SchemaValidator(schema, self._config, _use_prebuilt=False)
        self.may_round = not self.kinds.isdisjoint(["any", "decimal", "float", "fraction", "function-plain"])
        self.has_only_defaults = not any(field.is_required() for field in cls.model_fields.values())

    def _adapt(self, node: Any, scope: _Scope) -> Any:
        """Returns a copy of a part of the schema, with the rules for stored events."""
        if isinstance(node, (list, tuple)):
            return type(node)(self._adapt(item, scope) for item in node)
        if not isinstance(node, dict):
            return node

        schema = dict(node)
        self.kinds.add(schema.get("type", ""))
        if "config" in schema:
            scope = self._configure(schema, scope)
        if schema.get("type") == "union":
            # Its unknown members may be all that tells a value from another choice.
            scope = scope._replace(ignores_unknown=False)
        if schema.get("type") == "definitions":
            # Any type can refer to these.
            scope = scope._replace(ignores_unknown=not _has_union(schema))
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
        config = schema["config"] = {"strict": self._is_strict, **schema["config"]}
        has_settings = any(getattr(cls, name, None) is not None for name in _SETTINGS)
        ignores_unknown = cls is self._cls or (scope.ignores_unknown and not has_settings)
        # A later version of the writer may have added fields.
        if ignores_unknown and config.get("extra_fields_behavior") == "forbid":
            config["extra_fields_behavior"] = "ignore"
            schema.pop("extra_behavior", None)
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
        if kind in _GUESSED and schema.get("strict", scope.is_strict):
            return _without_guess(schema)
        return schema


def _has_union(node: Any) -> bool:
    if isinstance(node, dict):
        return node.get("type") == "union" or any(map(_has_union, node.values()))
    return isinstance(node, (list, tuple)) and any(map(_has_union, node))


def _constant(factory: Callable[..., Any]) -> Callable[..., Any]:
    """Wraps a `default_factory`, so that a missing field cannot get a new id or the current time from each reader."""

    def default(*other_fields: Any) -> Any:
        value = factory(*other_fields)
        may_be_now = isinstance(value, (date, time)) and not other_fields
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
