"""Describes the interface of the installed module in lines of text. As a program, it prints those to pin."""

import inspect
import re

import strandline
import strandline.eventsourcing

# Only the module creates these.
RESULTS = (
    strandline.Feed,
    strandline.Journal,
    strandline.NamedFollower,
    strandline.Selection,
    strandline.StoredEvent,
)
PROTOCOLS = r"__(aiter|anext|bool|contains|enter|eq|exit|getitem|hash|iter|len|next|or|reversed)__"


def describe(with_foreign_members=True):
    public = {
        f"{module.__name__}.{name}": getattr(module, name)
        for module in (strandline, strandline.eventsourcing)
        for name in module.__all__
    }
    classes = {value: name for name, value in public.items() if inspect.isclass(value)}
    facts = set()
    for name, value in public.items():
        if inspect.isclass(value):
            facts.add(f"{name}: class")
            facts.update(_bases(name, value, classes), _members(name, value, with_foreign_members))
        else:
            facts.update(_function(name, value))
    return facts


def _bases(name, cls, classes):
    for base in cls.__mro__[1:-1]:
        if base in classes:
            yield f"{name}: derives from {classes[base]}"
        elif base.__module__.startswith(("builtins", "collections", "eventsourcing")):
            yield f"{name}: derives from {base.__module__}.{base.__name__}"


def _members(name, cls, with_foreign_members):
    members = {}
    for base in reversed(cls.__mro__[:-1]):
        if with_foreign_members or base.__module__.startswith(("strandline", "collections")):
            members |= inspect.get_annotations(base) | dict(vars(base))
    for member, value in members.items():
        if re.fullmatch(PROTOCOLS, member) and value is not None:
            yield f"{name}: defines {member}"
        elif not member.startswith("_") or (member == "__init__" and cls not in RESULTS):
            if inspect.isfunction(value):
                yield from _function(f"{name}.{member}", value)
            else:
                yield f"{name}.{member}: attribute"


def _function(name, function):
    yield f"{name}: {'async ' if inspect.iscoroutinefunction(function) else ''}function"
    parameters = (it for it in inspect.signature(function).parameters.values() if it.name != "self")
    for place, it in enumerate(parameters, 1):
        if it.kind in (it.VAR_POSITIONAL, it.VAR_KEYWORD):
            yield f"{name}: takes {'*' if it.kind == it.VAR_POSITIONAL else '**'}"
            continue
        if it.kind != it.KEYWORD_ONLY:
            yield f"{name}: takes {it.name} as argument {place}"
        if it.kind != it.POSITIONAL_ONLY:
            yield f"{name}: takes {it.name} by name"
        yield f"{name}: requires {it.name}" if it.default is it.empty else f"{name}: default {it.name}={it.default!r}"


if __name__ == "__main__":
    print(*sorted(describe(with_foreign_members=False)), sep="\n")
