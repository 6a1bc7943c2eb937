"""The runner of read models. test_read_model.py runs it on SQLite in two processes."""

import asyncio
import contextlib
import threading
from concurrent.futures import ThreadPoolExecutor

import pytest
from proxy import response
from shop import OTHER, SEAT, sell, wait_until

import strandline

LONG = 600


class Model:
    """A database in memory."""

    def __init__(self, position=""):
        self.position = position
        self.batches = []
        self._lock = threading.Lock()

    def saved(self):
        return self.position

    def apply(self, events, old, new):
        with self._lock:
            if self.position == old:
                self.batches.append([event.seq for event in events])
                self.position = new

    def numbers(self):
        return [seq for batch in self.batches for seq in batch]

    def run(self, journal):
        journal.run_read_model(SEAT, self.saved, self.apply)

    def run_async(self, journal):
        async def saved():
            return self.saved()

        async def apply(*batch):
            await asyncio.sleep(0)
            self.apply(*batch)

        asyncio.run(journal.run_read_model_async(SEAT, saved, apply))

    def wait(self, journal, timeout=LONG):
        return journal.wait_for_read_model(SEAT, self.saved, timeout)


@contextlib.contextmanager
def running(journal, *runs):
    """Yields a function that waits for a condition, unless a run ends. The runs must then end at the close."""

    def until(is_done):
        wait_until(lambda: is_done() or any(future.done() for future in futures))
        assert not [future.result() for future in futures if future.done()]

    with ThreadPoolExecutor() as pool, journal:
        futures = [pool.submit(run, journal) for run in runs]
        yield until
    assert [future.result() for future in futures] == [None] * len(runs)


def test_a_thread_and_a_task_apply_each_atomic_batch_once(journal):
    model = Model()
    # These are larger than a page.
    stored = [journal.append([sell(0)] * count) for count in (700, 700, 2500)]
    with running(journal, model.run, model.run_async) as until:
        for _ in range(20):
            stored.append(journal.append([sell(0)] * 3))
            until(lambda: model.wait(journal, 0.1))
            assert model.numbers()[-1] == stored[-1][-1]
    assert model.numbers() == list(range(1, stored[-1].stop))
    assert {batch[-1] for batch in model.batches if batch} <= {numbers[-1] for numbers in stored}


def test_the_position_passes_other_events_and_no_reader_waits_for_them(journal):
    model = Model()
    journal.append([OTHER, OTHER])
    assert model.wait(journal, 0)
    with running(journal, model.run) as until:
        until(lambda: model.position.startswith("2@"))
        journal.append(OTHER)
        until(lambda: model.position.startswith("3@"))
    assert model.batches == [[], []]


def test_a_reader_waits_for_another_instance(journal):
    journal.append([sell(0), OTHER])
    (event,) = journal.select(SEAT)
    assert not Model().wait(journal, 0.01)
    positions = ["", "", event.position]
    assert asyncio.run(journal.wait_for_read_model_async(SEAT, lambda: positions.pop(0), LONG))
    assert not positions
    looks = [journal.close, lambda: None]
    with pytest.raises(strandline.Closed):
        journal.wait_for_read_model(SEAT, lambda: looks.pop()() or "", LONG)


def test_an_idle_run_rebuilds_a_model_that_is_reset(journal):
    model = Model()
    journal.append(sell(0))
    looks = []

    def saved():
        looks.append(model.position)
        if len(looks) == 3:
            model.position = ""
        return model.position

    with running(journal, lambda _: journal.run_read_model(SEAT, saved, model.apply)) as until:
        until(lambda: len(model.batches) == 2 or len(looks) > 4)
    assert model.batches == [[1], [1]]


def test_a_stale_position_fails_the_run_and_its_readers(journal):
    journal.append(sell(0))
    model = Model("9@0123456789abcdef")
    for call in model.run, model.run_async, model.wait:
        with pytest.raises(strandline.StalePosition):
            call(journal)


@pytest.mark.parametrize("error", [KeyError, strandline.Unavailable, strandline.Closed])
def test_an_error_of_either_function_ends_the_run(error, journal):
    def fail(*_):
        raise error("own")

    journal.append(sell(0))
    for saved, apply in (fail, Model().apply), (Model().saved, fail):
        with pytest.raises(error, match="own"):
            journal.run_read_model(SEAT, saved, apply)


def test_wrong_functions_are_refused(journal):
    journal.append(sell(0))
    once = [None]
    with pytest.raises(ValueError, match="the saved position is still"):
        journal.run_read_model(SEAT, lambda: "", lambda *_: once.pop())
    with pytest.raises(TypeError, match="apply is async"):
        journal.run_read_model(SEAT, lambda: "", lambda *_: asyncio.sleep(0))
    with pytest.raises(TypeError, match="the result of saved must be str"):
        Model(None).run(journal)
    with pytest.raises(ValueError, match="the result of saved: a position looks like"):
        Model("7").run(journal)


@pytest.mark.parametrize("run", [Model.run, Model.run_async])
def test_a_run_outlasts_an_outage(run, served, far, caplog):
    model = Model()
    far.append(sell(0))
    journal = strandline.open(served.address, timeout=1)
    served.kill()
    with running(journal, lambda _: run(model, journal)) as until:
        until(lambda: "read model: it waits for the store" in caplog.text)
        served.start()
        far.append(sell(1))
        until(lambda: model.numbers() == [1, 2])


@pytest.mark.parametrize("run", [Model.run, Model.run_async])
def test_a_close_ends_a_run_while_the_server_is_silent(run, proxy, near):
    model = Model()
    is_over = threading.Event()
    proxy.hold = lambda _: is_over.wait()
    with running(near, lambda _: run(model, near)) as until:
        until(lambda: proxy.requests)
    is_over.set()


def test_a_wrong_server_ends_a_run_that_has_not_reached_its_store(proxy, near):
    proxy.change = lambda *_: response(404, b"")
    with pytest.raises(strandline.Refused):
        Model().run(near)
