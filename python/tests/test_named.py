"""Named followers in one process."""

import asyncio
import functools
import itertools
import os
import re
import socket
import threading
import time

import pytest
from mailers import (
    INVOICE,
    INVOICES,
    LONG,
    OTHER,
    catch_up,
    checkpoints,
    forge_checkpoint,
    invoices,
    mailed,
    mailer_of,
    place_of,
    running,
    send,
    until,
)

import strandline
from strandline import Event, Query, _notices


def ignore(event):
    assert event.type == INVOICE.type


def errors_in(caplog):
    return [record for record in caplog.records if (record.name, record.levelname) == ("strandline", "ERROR")]


def test_the_handler_gets_the_events_of_a_selection_and_a_new_run_continues(journal):
    for batch in [INVOICE], [INVOICE, OTHER, INVOICE] * 600, [Event(INVOICE.type, "/shop", "7", "a")]:
        journal.append(batch)
    seen = []
    catch_up(mailer_of(journal), seen.append)
    journal.append(INVOICE)
    catch_up(journal.named_follower("mailer", type=INVOICE.type, after=1), seen.append)

    expected = list(journal.select(INVOICES))
    assert seen == expected
    assert [(it.time, it.continues_batch) for it in seen] == [(it.time, it.continues_batch) for it in expected]
    holders = {it["holder"] for it in checkpoints(journal) if it["state"] == "held"}
    assert len(holders) == 2
    assert all(re.fullmatch(f"{socket.gethostname()}:{os.getpid()}:[0-9a-f]{{16}}", it) for it in holders)


def test_a_new_name_starts_after_a_position(journal):
    journal.append(INVOICE)
    position = journal.select().position
    journal.append(INVOICE)
    catch_up(mailer_of(journal, after=position), send)
    assert mailed(journal) == [2]
    with pytest.raises(strandline.StalePosition):
        journal.named_follower("other", after="1@0123456789abcdef").run(send)


def test_the_arguments_are_checked_at_once(journal):
    for name, options in ("a b", {}), ("", {}), ("a", {"patience": 0.1}), ("a", {"after": "7"}), ("a", {"after": -1}):
        with pytest.raises(ValueError):
            journal.named_follower(name, **options)
    for every in 0, -1:
        with pytest.raises(ValueError, match="checkpoint_every"):
            mailer_of(journal, checkpoint_every=every)
    for call in (
        lambda: journal.named_follower(INVOICES),
        lambda: journal.named_follower("a", INVOICES, tags="b"),
        lambda: journal.named_follower("a", patience="1"),
        lambda: journal.named_follower("a", checkpoint_every=1.5),
        lambda: journal.named_follower("a", checkpoint_every=True),
        lambda: mailer_of(journal).run(None),
        lambda: mailer_of(journal).wait_caught_up(None),
    ):
        with pytest.raises(TypeError):
            call()
    assert not journal.select()


def test_a_standby_continues_at_once_after_a_close(journal):
    first = mailer_of(journal)
    second = mailer_of(journal)
    seen = []
    with running(first, send) as run:
        until(lambda: checkpoints(journal))
        with running(second, lambda invoice: seen.append(invoice.seq) or send(invoice)):
            journal.append(INVOICE)
            assert second.wait_caught_up(LONG)
            first.close()
            run.result(LONG)
            last = journal.append(INVOICE)
            assert first.wait_caught_up(LONG)
    assert seen == list(last)
    assert mailed(journal) == invoices(journal)
    first.run(pytest.fail)


def test_a_close_in_the_handler_ends_the_run_after_the_atomic_batch(journal):
    for _ in range(2):
        journal.append([INVOICE, INVOICE, OTHER])
    mailer = mailer_of(journal)
    mailer.run(lambda invoice: mailer.close() or send(invoice))
    assert mailed(journal) == [1, 2]
    assert place_of(journal) == ("released", 3)


def test_a_handler_can_return_events_in_any_iterable(journal):
    def generate(invoice):
        yield Event("mail.sent", "/python", str(invoice.seq), ["a", "b"])

    handlers = [send, lambda it: [send(it)], generate, lambda _: [], lambda _: None]
    journal.append([INVOICE] * len(handlers))
    catch_up(mailer_of(journal), lambda invoice: handlers[invoice.seq - 1](invoice))
    assert mailed(journal) == [1, 2, 3]
    assert len(journal.select(tags=["a", "b"])) == 1


def test_a_failing_handler_skips_nothing_and_splits_no_batch(journal, caplog):
    journal.append(INVOICE)
    journal.append([INVOICE] * 3)
    calls = []

    def fail_once(invoice):
        calls.append(invoice.seq)
        if calls == [1, 2, 3]:
            raise OSError("no mail server \udc80")
        return send(invoice)

    catch_up(mailer_of(journal, patience=0.5), fail_once)
    assert calls == [1, 2, 3, 3, 4]
    assert mailed(journal) == [1, 2, 3, 4]
    assert not {2, 3} & {it["through"] for it in checkpoints(journal)}
    (record,) = errors_in(caplog)
    assert "follower mailer: the handler has failed on event 3: OSError: no mail server" in record.message
    assert "in fail_once" in record.exc_text


@pytest.mark.parametrize("every", [1, 3])
def test_with_the_option_work_continues_at_the_failed_event(journal, every):
    journal.append([INVOICE] * 7)
    calls = []

    def fail_sometimes(invoice):
        calls.append(invoice.seq)
        if len(calls) % 5 == 0:
            raise OSError("too many requests")
        return send(invoice)

    catch_up(mailer_of(journal, patience=0.5, checkpoint_every=every), fail_sometimes)
    assert calls == [1, 2, 3, 4, 5, 5, 6, 7]
    assert mailed(journal) == [1, 2, 3, 4, 5, 6, 7]
    places = [min(it["through"], 7) for it in checkpoints(journal)]
    assert max(later - earlier for earlier, later in itertools.pairwise(places)) <= every
    assert [it["version"] for it in checkpoints(journal)] == [2 if 0 < place < 7 else 1 for place in places]


def test_with_the_option_the_events_of_a_batch_need_not_fit_together(journal):
    journal.append([INVOICE] * 24)
    catch_up(mailer_of(journal, checkpoint_every=100), lambda _: Event("page", "/python", b"x" * 750_000))
    assert sum(1 for _ in journal.select(type="page")) == 24


def test_a_result_that_is_no_event_ends_the_run_instead_of_repeating_the_handler(journal):
    results = [(True, "not bool"), ("", "not str"), ({}, "not dict"), ([OTHER, "id"], r"\[1\] must be Event, not str")]
    results.append(((sent for sent in [OTHER, True]), "must be Event, not bool"))
    journal.append(INVOICE)
    for result, message in results:
        calls = []
        with pytest.raises(TypeError, match=message):
            mailer_of(journal).run(lambda event, calls=calls, result=result: calls.append(event.seq) or result)
        assert calls == [1]
        assert place_of(journal) == ("released", 0)
    assert not journal.select(Query(type="other"))


def test_events_that_cannot_be_stored_are_a_failure(journal, caplog):
    def generate():
        yield OTHER
        raise KeyError("late")

    results = [
        (generate(), "KeyError: 'late'"),
        ((len(number) for number in [1]), "TypeError: object of type 'int'"),
        (Event("", "/python"), "an invalid event"),
        ([Event("t", "/python", bytes(1_000_000))] * 17, "has refused the events"),
    ]
    journal.append(INVOICE)
    for number, (result, message) in enumerate(results):
        follower = journal.named_follower(f"name-{number}", INVOICES)
        follower.run(lambda _, follower=follower, result=result: follower.close() or result)
        assert message in errors_in(caplog)[number].message
        assert not follower.wait_caught_up(0)
    assert not journal.select(Query(type="other") | Query(source="/python"))


def test_a_blocking_run_refuses_an_async_handler(journal):
    async def send_async(invoice):
        return send(invoice)

    journal.append(INVOICE)
    for handler in send_async, functools.partial(send_async), lambda invoice: send_async(invoice):
        with pytest.raises(TypeError, match="run_async"):
            mailer_of(journal).run(handler)
    assert place_of(journal) == ("released", 0)


def test_another_query_and_a_malformed_checkpoint_are_refused(journal):
    journal.append(INVOICE)
    catch_up(mailer_of(journal), send)
    other = journal.named_follower("mailer", type="other")
    for call in lambda: other.run(send), lambda: other.wait_caught_up(0):
        with pytest.raises(strandline.Refused, match="follower mailer: the name follows the query"):
            call()
    seq = forge_checkpoint(journal, b"{}")
    with pytest.raises(strandline.Refused, match=f"event {seq}, is unusable.*--move mailer"):
        mailer_of(journal).run(send)


@pytest.mark.parametrize("is_served", [False, True])
def test_a_name_whose_checkpoint_is_trimmed_does_not_start_again(alone, command, is_served):
    with strandline.open(alone.address) as journal:
        journal.append(INVOICE)
        catch_up(mailer_of(journal), send)
        (last,) = journal.append(INVOICE)
        journal.append(INVOICE)
    alone.kill()
    command("compact", alone.directories[0], "--through", str(last))
    if is_served:
        alone.start()
    path = alone.address if is_served else alone.directories[0]
    with strandline.open(path) as journal, pytest.raises(strandline.MissingEvents, match="--move mailer"):
        mailer_of(journal, after=last).run(pytest.fail)


def test_a_read_only_handle_can_wait_but_not_run(journal, path):
    with strandline.open(path, read_only=True) as reader:
        watcher = mailer_of(reader)
        assert watcher.wait_caught_up(0)
        journal.append(INVOICE)
        assert not watcher.wait_caught_up(0.05)
        with pytest.raises(strandline.Refused, match="read-only"):
            watcher.run(send)
        with running(mailer_of(journal), send):
            assert watcher.wait_caught_up(LONG)
            assert mailed(journal) == [1]


def test_idle_followers_neither_read_nor_append_and_end_with_their_journal(journal, monkeypatch):
    monkeypatch.setattr(_notices, "RENEWAL", 10**6)
    journal.append(INVOICE)
    first = journal.named_follower("first")
    second = journal.named_follower("second")
    with pytest.raises(strandline.Closed), running(first, ignore), running(second, ignore) as run:
        assert first.wait_caught_up(LONG)
        assert second.wait_caught_up(LONG)
        calls = []
        for name in "page", "append_checkpoint":
            call = getattr(journal._store, name)
            monkeypatch.setattr(journal._store, name, lambda *a, call=call, **k: calls.append(1) or call(*a, **k))

        def is_quiet():
            calls.clear()
            time.sleep(0.6)
            return not calls and len(journal._store.notices.sleepers) == 2

        until(is_quiet)
        journal.close()
        assert isinstance(run.exception(LONG), strandline.Closed)


@pytest.mark.parametrize("is_stored", [False, True])
def test_an_unconfirmed_append_is_repeated_without_the_handler(journal, monkeypatch, caplog, is_stored):
    journal.append(INVOICE)
    append = journal._store.append_checkpoint
    calls = []

    def fail_once(*arguments):
        monkeypatch.undo()
        if is_stored:
            append(*arguments)
        raise strandline.Unconfirmed("no answer")

    def handler(invoice):
        calls.append(invoice.seq)
        monkeypatch.setattr(journal._store, "append_checkpoint", fail_once)
        return send(invoice)

    catch_up(mailer_of(journal), handler)
    assert calls == mailed(journal) == [1]
    assert "it waits for the store, and tries again: no answer" in caplog.text


@pytest.mark.parametrize("is_stored", [False, True])
def test_a_close_during_an_unconfirmed_append_stores_the_work_and_releases_the_name(journal, monkeypatch, is_stored):
    journal.append(INVOICE)
    mailer = mailer_of(journal)
    append = journal._store.append_checkpoint

    def close_and_fail(*arguments):
        monkeypatch.undo()
        if is_stored:
            append(*arguments)
        mailer.close()
        raise strandline.Unconfirmed("no answer")

    def handler(invoice):
        monkeypatch.setattr(journal._store, "append_checkpoint", close_and_fail)
        return send(invoice)

    mailer.run(handler)
    assert mailed(journal) == [1]
    assert place_of(journal)[0] == "released"


def test_an_error_that_ends_a_call_keeps_its_class(journal, monkeypatch):
    mailer = mailer_of(journal)

    def fail(*_, **__):
        mailer.close()
        raise strandline.StorageError("the disk is full")

    monkeypatch.setattr(journal._store, "append_checkpoint", fail)
    with pytest.raises(strandline.StorageError):
        mailer.run(send)
    monkeypatch.setattr(journal._store, "page", fail)
    with pytest.raises(strandline.StorageError):
        mailer.wait_caught_up(0)


def test_an_interrupt_in_any_call_of_the_store_releases_the_name(journal, monkeypatch):
    left = 0

    def interrupted(call, is_late, *arguments, **options):
        nonlocal left
        left -= 1
        if left == 0 and not is_late:
            raise KeyboardInterrupt
        result = call(*arguments, **options)
        if left == 0:
            raise KeyboardInterrupt
        return result

    def send_and_end(invoice):
        nonlocal left
        if invoice.seq == last:
            # A second interrupt would end the release.
            left = -1
            raise KeyboardInterrupt
        return send(invoice)

    for is_late in False, True:
        for step in range(1, 13):
            journal.append(INVOICE)
            (last,) = journal.append(INVOICE)
            left = step
            with monkeypatch.context() as patch, pytest.raises(KeyboardInterrupt):
                for name in "page", "append_checkpoint":
                    call = getattr(journal._store, name)
                    patch.setattr(journal._store, name, functools.partial(interrupted, call, is_late))
                mailer_of(journal).run(send_and_end)
            assert [it["state"] for it in checkpoints(journal)[-1:]] in ([], ["released"])
    catch_up(mailer_of(journal), send)
    assert mailed(journal) == invoices(journal)


def test_an_async_run_takes_both_kinds_of_handlers_and_calls_the_store_in_threads(journal, monkeypatch):
    async def send_async(invoice):
        await asyncio.sleep(0)
        return send(invoice)

    async def main():
        for handler in send, send_async:
            mailer = mailer_of(journal)
            run = asyncio.create_task(mailer.run_async(handler))
            for _ in range(2):
                await journal.append_async(INVOICE)
                assert await mailer.wait_caught_up_async(LONG)
            await asyncio.to_thread(mailer.close)
            await run

    threads = set()
    for name in "page", "append_checkpoint", "news":
        call = getattr(journal._store, name)
        note = lambda *a, call=call, **k: threads.add(threading.current_thread()) or call(*a, **k)
        monkeypatch.setattr(journal._store, name, note)
    asyncio.run(main())
    assert threading.current_thread() not in threads
    assert mailed(journal) == invoices(journal)


def test_other_tasks_run_during_a_backlog(journal):
    async def main():
        mailer = mailer_of(journal)
        ticks = []

        def slow(_):
            mailer.close()
            ticks.append("handled")
            asyncio.get_running_loop().call_soon(ticks.append, "other")
            time.sleep(0.01)

        await mailer.run_async(slow)
        assert ticks == ["handled", "other"] * 5

    journal.append([INVOICE] * 5)
    asyncio.run(main())


@pytest.mark.parametrize("is_in_handler", [False, True])
def test_a_cancelled_run_stores_its_progress_and_releases_the_name(journal, is_in_handler):
    async def main():
        mailer = mailer_of(journal)
        is_stuck = asyncio.Event()

        async def handler(invoice):
            if is_in_handler and invoice.seq == 3:
                is_stuck.set()
                await asyncio.Event().wait()

        run = asyncio.create_task(mailer.run_async(handler))
        await (is_stuck.wait() if is_in_handler else mailer.wait_caught_up_async(LONG))
        run.cancel()
        with pytest.raises(asyncio.CancelledError):
            await run
        return mailer

    for _ in range(3):
        journal.append(INVOICE)
    mailer = asyncio.run(main())
    state, through = place_of(journal)
    assert state == "released"
    assert through == 2 if is_in_handler else through >= 3
    # The cancellation has ended only that run.
    journal.append(INVOICE)
    catch_up(mailer, send)
