"""Named followers with parallel calls, a delay, or a function that sets events aside."""

import asyncio
import contextlib
import sys
import threading
import time
from concurrent.futures import ThreadPoolExecutor

import pytest
from mailers import INVOICE, LONG, catch_up, checkpoints, invoices, mailed, mailer_of, place_of, running, send, until

import strandline
from strandline import Event


def by_number(event):
    return event.seq


@contextlib.contextmanager
def running_parallel(follower, handler, limit=4, key=by_number):
    with ThreadPoolExecutor() as pool:
        run = pool.submit(follower.run_parallel, handler, limit=limit, key=key)
        try:
            yield run
        finally:
            follower.close()
        run.result()


def test_threads_handle_events_at_once_and_see_the_results_of_their_key(journal):
    journal.append([INVOICE] * 12)
    all_keys = threading.Barrier(4)
    seen = {}

    def handler(invoice):
        seen[invoice.seq] = mailed(journal)
        all_keys.wait(LONG)
        return send(invoice)

    follower = mailer_of(journal)
    with running_parallel(follower, handler, limit=8, key=lambda event: ("order", event.seq % 4)):
        assert follower.wait_caught_up(LONG)
    assert mailed(journal) == invoices(journal)
    assert all(seq - 4 in seen[seq] for seq in range(5, 13))


def test_tasks_handle_events_at_once(journal):
    journal.append([INVOICE] * 12)
    follower = mailer_of(journal)
    seen = []

    async def main():
        all_calls = asyncio.Barrier(4)

        async def handler(invoice):
            seen.append(invoice)
            await all_calls.wait()
            return send(invoice)

        run = asyncio.create_task(follower.run_parallel_async(handler, limit=4, key=by_number))
        assert await follower.wait_caught_up_async(LONG)
        follower.close()
        await run

    asyncio.run(main())
    assert mailed(journal) == invoices(journal)
    assert [event.seq for event in journal.select(type=INVOICE.type, after=seen[9].position)] == [11, 12]


def test_each_failure_is_logged_with_its_own_traceback_and_holds_up_no_other_call(journal, caplog):
    journal.append([INVOICE] * 8)
    calls = []

    def handler(invoice):
        calls.append(invoice.seq)
        if invoice.seq <= 2 and (8 not in calls or calls.count(invoice.seq) == 1):
            raise OSError(f"number {invoice.seq}")
        return send(invoice)

    follower = mailer_of(journal)
    with running_parallel(follower, handler):
        assert follower.wait_caught_up(LONG)
    assert mailed(journal) == invoices(journal)
    assert sorted(seq for seq in calls if seq > 2) == [3, 4, 5, 6, 7, 8]
    errors = [record for record in caplog.records if record.levelname == "ERROR"]
    assert {str(record.exc_info[1]) for record in errors} == {"number 1", "number 2"}
    assert all(f"OSError: {record.exc_info[1]};" in record.message for record in errors)


def test_cancelling_interrupts_all_calls_and_releases_the_name(journal):
    journal.append([INVOICE] * 6)
    started = []

    async def handler(invoice):
        started.append(invoice.seq)
        if invoice.seq > 1:
            await asyncio.Event().wait()
        return send(invoice)

    async def main():
        run = asyncio.create_task(mailer_of(journal).run_parallel_async(handler, limit=3, key=by_number))
        await asyncio.to_thread(until, lambda: len(started) == 4)
        run.cancel()
        with pytest.raises(asyncio.CancelledError):
            await run

    asyncio.run(main())
    assert (mailed(journal), place_of(journal)) == ([1], ("released", 1))


def test_a_mistake_in_a_function_ends_a_parallel_run_and_releases_the_name(journal):
    async def async_key(event):
        return event.seq

    journal.append([INVOICE] * 6)
    for handler, key, error, message in [
        (lambda _: True, by_number, TypeError, "not bool"),
        (lambda _: sys.exit("bye"), by_number, SystemExit, "bye"),
        (send, lambda event: [event.seq], TypeError, "hashable"),
        (send, async_key, TypeError, "key cannot be async"),
    ]:
        with pytest.raises(error, match=message):
            mailer_of(journal).run_parallel(handler, limit=3, key=key)
        assert place_of(journal) == ("released", 0)


def test_the_new_arguments_are_checked(journal):
    for options in {"attempts": 3}, {"set_aside": send}, {"attempts": 3, "set_aside": 1}, {"delay": "1"}:
        with pytest.raises(TypeError):
            mailer_of(journal, **options)
    for options in {"attempts": 0, "set_aside": send}, {"delay": -1}, {"delay": float("nan")}:
        with pytest.raises(ValueError):
            mailer_of(journal, **options)
    with pytest.raises(ValueError, match="leave checkpoint_every out"):
        mailer_of(journal, checkpoint_every=1).run_parallel(send, limit=2, key=by_number)
    with pytest.raises(TypeError, match="key must be a function"):
        mailer_of(journal).run_parallel(send, limit=2, key="order")
    assert not journal.select()


@pytest.mark.parametrize("start", [running, running_parallel])
def test_an_event_is_set_aside_with_its_own_exception(journal, start):
    journal.append([INVOICE] * 4)
    raised = []
    errors = {}

    def handler(invoice):
        if invoice.seq == 2:
            raised.append(OSError("no mail server"))
            raise raised[-1]
        return Event("", "/python") if invoice.seq == 3 else send(invoice)

    def set_aside(invoice, error):
        errors[invoice.seq] = error
        return Event("mail.sent", "/python", str(-invoice.seq))

    follower = mailer_of(journal, attempts=2, set_aside=set_aside)
    with start(follower, handler):
        assert follower.wait_caught_up(LONG)
    assert mailed(journal) == [1, -2, -3, 4]
    assert errors[2] is raised[1]
    assert isinstance(errors[3], ValueError)
    assert "an invalid event" in str(errors[3])


def test_a_delay_is_kept_and_refuses_an_instance_without_it(journal):
    journal.append(INVOICE)
    waited = []
    catch_up(mailer_of(journal, delay=0.3), lambda event: waited.append(time.time() - event.time.timestamp()))
    assert waited[0] >= 0.299
    with pytest.raises(strandline.Refused, match="a delay of 300 ms, but this program has no delay"):
        mailer_of(journal).run(send)


@pytest.mark.parametrize("start", [running, running_parallel])
def test_a_waiting_event_does_not_hold_up_a_close(journal, start):
    journal.append(INVOICE)
    with start(mailer_of(journal, delay=86_400), send):
        until(lambda: checkpoints(journal))
    assert (mailed(journal), place_of(journal)) == ([], ("released", 0))
