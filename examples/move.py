"""Moves a stopped system of the library `eventsourcing` to an empty store, such as from SQLite to Strandline.

    from move import move
    move(system, old_settings, new_settings)

"Move a system from SQLite, or back" in docs/python-eventsourcing.md explains the steps.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping
from contextlib import ExitStack
from typing import Any

from eventsourcing.application import Application
from eventsourcing.persistence import ApplicationRecorder, Tracking, TrackingRecorder
from eventsourcing.popo import POPOApplicationRecorder
from eventsourcing.system import SingleThreadedRunner, System

Applications = dict[str, Application[Any]]

PAGE_EVENTS = 100


def open_applications(system: System, settings: Mapping[str, str], stack: ExitStack) -> Applications:
    """Opens the applications until the stack ends. The runner is not started, so they process nothing."""
    runner: SingleThreadedRunner[Any] = SingleThreadedRunner(system, settings)
    stack.callback(runner.stop)
    return runner.apps


def tracking_of(follower: Application[Any]) -> TrackingRecorder:
    recorder = follower.recorder
    assert isinstance(recorder, TrackingRecorder), "every follower records its progress"
    return recorder


def copy_events(source: ApplicationRecorder, target: ApplicationRecorder, processed: dict[str, int]) -> dict[str, int]:
    """Copies all events of an application.

    `processed` has the old id of the last event that each follower has processed. Returns the new ids of these events.
    """
    translated = {}
    last = 0
    while events := source.select_notifications(last + 1, PAGE_EVENTS):
        new_ids = target.insert_events(events)
        assert new_ids is not None, "the recorder of an application returns the ids"
        for event, new_id in zip(events, new_ids, strict=True):
            for follower, old_id in processed.items():
                if event.id <= old_id:
                    translated[follower] = new_id
        last = events[-1].id
    return translated


def check_source(system: System, name: str, source: Application[Any]) -> None:
    """Refuses an application that has stored nothing, because SQLite creates a file whose name is mistyped."""
    has_events = source.recorder.max_notification_id()
    has_progress = any(tracking_of(source).max_tracking_id(leader) for leader in system.follows.get(name, []))
    if not has_events and not has_progress:
        raise ValueError(f"the old store has nothing of {name}; correct its settings, or pass empty=[{name!r}]")


def check_target(name: str, target: Application[Any]) -> None:
    if isinstance(target.recorder, POPOApplicationRecorder):
        raise ValueError(f"the new store keeps {name} only in memory; set PERSISTENCE_MODULE")  # noqa: TRY004
    if target.recorder.max_notification_id():
        raise ValueError(f"the new store already has events of {name}")


def move(system: System, old: Mapping[str, str], new: Mapping[str, str], empty: Collection[str] = ()) -> None:
    """Copies the events and the progress of the followers. `old` and `new` are the settings of the two stores.

    `empty` names the applications that have never stored or processed an event.
    """
    with ExitStack() as stack:
        sources = open_applications(system, old, stack)
        for name, source in sources.items():
            if name not in empty:
                check_source(system, name, source)

        targets = open_applications(system, new, stack)
        for name, target in targets.items():
            check_target(name, target)

        for name, source in sources.items():
            processed = {}
            for follower in system.leads.get(name, []):
                processed[follower] = tracking_of(sources[follower]).max_tracking_id(name) or 0
            translated = copy_events(source.recorder, targets[name].recorder, processed)
            for follower, new_id in translated.items():
                tracking_of(targets[follower]).insert_tracking(Tracking(name, new_id))
