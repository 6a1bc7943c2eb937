"""Writes the directories of the Python module. The stored topics name these classes, so the tests import them too."""

from pathlib import Path
from uuid import NAMESPACE_URL, uuid5

import strandline
from eventsourcing.application import Application
from eventsourcing.dcb.api import DCBEvent
from eventsourcing.domain import Aggregate, event
from eventsourcing.persistence import StoredEvent, Tracking
from eventsourcing.system import ProcessApplication
from eventsourcing.utils import Environment
from strandline.eventsourcing import Factory

SETTINGS = {
    "PERSISTENCE_MODULE": "strandline.eventsourcing",
    "STRANDLINE_PATH": "python-school",
}


class Dog(Aggregate):
    def __init__(self, name):
        self.name, self.tricks = name, []

    @staticmethod
    def create_id(name):
        return uuid5(NAMESPACE_URL, name)

    @event("Taught")
    def teach(self, trick):
        self.tricks.append(trick)


class Diploma(Aggregate):
    def __init__(self, trick):
        self.trick = trick


class DogSchool(Application):
    is_snapshotting_enabled = True


class Diplomas(ProcessApplication):
    def policy(self, domain_event, processing_event):
        if isinstance(domain_event, Dog.Taught):
            processing_event.collect_events(Diploma(domain_event.trick))


def other_recorders():
    """The acronym gives the names of the journals a hash."""
    return Factory(Environment("HTTPView", SETTINGS))


def write():
    with DogSchool(SETTINGS) as school, Diplomas(SETTINGS) as diplomas:
        fido = Dog("Fido")
        fido.teach("sit")
        fido.teach("Männchen")
        school.save(fido, Dog("Rex"))
        # In this order, the second snapshot has the member `highest`.
        for version in 3, 2:
            school.take_snapshot(fido.id, version)
        diplomas.follow(school.name, school.notification_log)
        diplomas.pull_and_process(school.name)
        fido.teach("roll")
        school.save(fido)

    factory = other_recorders()
    binary = StoredEvent("page", 1, "seen", b"\xff\0")
    factory.application_recorder().insert_events([binary])
    factory.tracking_recorder().insert_tracking(Tracking("DogSchool", 3))
    joined = DCBEvent("joined", b'{"n": 1}', ["course:1", "dog:1"])
    factory.dcb_recorder().append([joined, DCBEvent("left", b"\xff", ["dog:1"])])
    factory.close()

    with strandline.open("python-shop") as journal:
        for order in "tea", "milk", "tea":
            journal.append(strandline.Event("ordered", "/shop", order, tags=order))
        positions = "".join(f"{stored.position}\n" for stored in journal.select())
        Path("python-shop.positions").write_text(positions)
