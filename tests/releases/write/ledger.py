"""Writes an aggregate that is long enough for the member `disorder`."""

from eventsourcing.persistence import StoredEvent
from eventsourcing.utils import Environment
from strandline.eventsourcing import Factory

# Version 5 is stored behind version 150, so the disorder is 145.
VERSIONS = [*range(1, 5), *range(6, 151), 5, *range(151, 201)]


def recorders():
    return Factory(Environment("Ledger", {"STRANDLINE_PATH": "python-ledger"}))


def entry(version):
    return StoredEvent("account", version, "booked", b"%d" % version)


def write():
    factory = recorders()
    recorder = factory.application_recorder()
    for version in VERSIONS:
        recorder.insert_events([entry(version)])
    factory.close()
