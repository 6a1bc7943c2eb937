"""The 41 tests that `eventsourcing` ships for its stores. None is overridden."""

import os
import tempfile
from unittest import mock
from uuid import uuid4

from eventsourcing.dcb import tests as dcb
from eventsourcing.tests import application, persistence, projection
from eventsourcing.utils import Environment

import strandline
from strandline import eventsourcing as ours


class Temporary:
    def setUp(self):
        self.path = self.enterContext(tempfile.TemporaryDirectory())
        self.prepare({"PERSISTENCE_MODULE": "strandline.eventsourcing", "STRANDLINE_PATH": self.path})
        super().setUp()

    def prepare(self, settings):
        self.enterContext(mock.patch.dict(os.environ, settings))

    def create_recorder(self):
        return self.recorder_class(self.enterContext(strandline.open(self.path)))


class TestAggregates(Temporary, persistence.AggregateRecorderTestCase):
    recorder_class = ours.AggregateRecorder


class TestAggregatesWithTextIds(TestAggregates):
    def new_originator_id(self):
        return f"dog-{uuid4()}"


class TestNotifications(Temporary, persistence.ApplicationRecorderTestCase):
    recorder_class = ours.ApplicationRecorder

    def test_subscribe(self):
        self.optional_test_insert_subscribe()


class TestTracking(Temporary, persistence.TrackingRecorderTestCase):
    recorder_class = ours.TrackingRecorder


class TestProcesses(Temporary, persistence.ProcessRecorderTestCase):
    recorder_class = ours.ProcessRecorder


class TestRacingBatches(Temporary, persistence.NonInterleavingNotificationIDsBaseCase):
    recorder_class = ours.ApplicationRecorder


class View(ours.TrackingRecorder):
    pass


class TestFactory(Temporary, persistence.InfrastructureFactoryTestCase):
    def prepare(self, settings):
        self.env = Environment("TestCase", settings)

    def expected_factory_class(self):
        return ours.Factory

    def expected_aggregate_recorder_class(self):
        return ours.AggregateRecorder

    def expected_application_recorder_class(self):
        return ours.ApplicationRecorder

    def expected_tracking_recorder_class(self):
        return ours.TrackingRecorder

    def tracking_recorder_subclass(self):
        return View

    def expected_process_recorder_class(self):
        return ours.ProcessRecorder


class TestExample(Temporary, application.ExampleApplicationTestCase):
    expected_factory_topic = "strandline.eventsourcing:Factory"


class TestApplications(Temporary, application.ApplicationTestCase):
    pass


class TestProjections(Temporary, projection.EventSourcedProjectionTestCase):
    def prepare(self, settings):
        self.env = settings


class TestDcb(Temporary, dcb.DCBRecorderTestCase):
    recorder_class = ours.DCBRecorder

    def test_append_read(self):
        self._test_append_read(self.create_recorder())

    def test_append_subscribe(self):
        self._test_append_subscribe(self.create_recorder())
