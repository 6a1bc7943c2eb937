"""Makes the recorders of an application from its environment."""

from __future__ import annotations

import hashlib
import os
import re
from collections.abc import Callable
from pathlib import Path
from typing import TypeVar

from eventsourcing import persistence as es
from eventsourcing.dcb.persistence import DCBInfrastructureFactory
from eventsourcing.utils import Environment, EnvType, resolve_topic, strtobool

from .. import _arguments as check
from .._directory.link import Settings
from .._directory.store import DirectoryStore
from .._journal import TIMEOUT, Journal
from ._classic import AggregateRecorder, ApplicationRecorder, ProcessRecorder, TrackingRecorder
from ._dcb import DCBRecorder
from ._recorder import NO_SERVER, Recorder, translated

R = TypeVar("R", bound=Recorder)
T = TypeVar("T")


def journal_name(application: str, purpose: str) -> str:
    """Returns a name that no other application gets. Stored data depends on it, so it must never change."""
    words = "-".join(re.findall("[A-Z]+(?![a-z])|[A-Z][a-z0-9]*|[a-z0-9]+", application)).lower()
    if not re.fullmatch("([A-Z][a-z][a-z0-9]*)+", application) or len(words) > 50:
        prefix = words[:33] or "application"
        digest = hashlib.sha256(application.encode()).hexdigest()
        words = f"{prefix}_{digest[:16]}"
    return f"{words}.{purpose}"


class Factory(es.InfrastructureFactory[TrackingRecorder], DCBInfrastructureFactory[TrackingRecorder]):
    """Passes `STRANDLINE_PATH` and the other settings with that prefix to `strandline.open`."""

    def __init__(self, env: Environment | EnvType | None) -> None:
        super().__init__(env)
        self._journals: list[Journal] = []
        self._path = self._setting("STRANDLINE_PATH", lambda path: check.directory(str(path), NO_SERVER), "")
        self._shared = self._setting("STRANDLINE_SHARED", strtobool, True)
        self._timeout = self._setting("STRANDLINE_TIMEOUT", lambda text: check.seconds("it", float(text)), TIMEOUT)
        self._settings = Settings(
            self._setting("STRANDLINE_VERIFY", check.verify, "quick"),
            self._setting("STRANDLINE_INDEX_CACHE_BYTES", lambda text: check.number("it", int(text)), None),
        )
        self._creates = bool(self._setting("CREATE_TABLE", strtobool, True))
        if not self._path:
            keys = " or ".join(self.env.create_keys("STRANDLINE_PATH"))
            raise es.InfrastructureFactoryError(f"the directory for the events is not set; name it in {keys}")

    def aggregate_recorder(self, purpose: str = "events") -> AggregateRecorder:
        return AggregateRecorder(self._open(purpose))

    def application_recorder(self) -> ApplicationRecorder:
        chosen = self._class(ApplicationRecorder, self.APPLICATION_RECORDER_TOPIC)
        return chosen(self._open("events"))

    def process_recorder(self) -> ProcessRecorder:
        chosen = self._class(ProcessRecorder, self.PROCESS_RECORDER_TOPIC)
        return chosen(self._open("events"))

    def tracking_recorder(self, tracking_recorder_class: type[TrackingRecorder] | None = None) -> TrackingRecorder:
        chosen = self._class(TrackingRecorder, self.TRACKING_RECORDER_TOPIC, tracking_recorder_class)
        return chosen(self._open("tracking"))

    def dcb_recorder(self) -> DCBRecorder:
        return DCBRecorder(self._open("dcb"))

    def close(self) -> None:
        for journal in self._journals:
            journal.close()

    def _setting(self, key: str, parse: Callable[[str], T], default: T) -> T:
        try:
            text = self.env.get(key)
            return parse(text) if text else default
        except ValueError as error:
            raise es.InfrastructureFactoryError(f"{key} is invalid: {error}") from None

    def _class(self, base: type[R], key: str, given: type[R] | None = None) -> type[R]:
        chosen: type[R] = given or self._setting(key, resolve_topic, base)
        if not issubclass(chosen, base):
            raise es.InfrastructureFactoryError(
                f"{chosen.__name__} is no strandline.eventsourcing.{base.__name__}; derive it from that, or name "
                f"its own store in {self.env.create_keys(self.PERSISTENCE_MODULE)[0]}"
            )
        return chosen

    def _has_files(self, name: str) -> bool:
        directory = Path(self._path)
        return any(directory.glob(f"{name}.manifest")) or any(directory.glob(f"{name}-0*.seg"))

    @translated
    def _open(self, purpose: str) -> Journal:
        name = journal_name(self.env.name, purpose)
        # A journal that has lost only some files is opened, because that reports the loss.
        if not self._creates and not self._has_files(name):
            raise es.OperationalError(
                f"{os.path.abspath(self._path)} has no journal {name}, and CREATE_TABLE forbids creating it; "
                "check STRANDLINE_PATH, or start once with CREATE_TABLE=yes"
            )
        journal = Journal(DirectoryStore(self._path, name, self._shared, self._timeout, self._settings, creates=True))
        self._journals.append(journal)
        return journal
