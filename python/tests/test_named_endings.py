"""What a named follower outlasts, and how its run ends."""

import asyncio
import logging
import os
import signal
import sys
from concurrent.futures import ThreadPoolExecutor

import anyio
import pytest
from mailers import INVOICE, LONG, checkpoints, invoices, mailed, mailer_of, place_of, running, send, until

import strandline
from strandline import Event, _named

ENDED = "a run of the follower mailer has ended"


def logged(caplog, level, words):
    return [it for it in caplog.records if (it.name, it.levelno) == ("strandline", level) and words in it.getMessage()]


def test_a_wrong_volume_is_outlasted_but_not_at_the_start(alone, tmp_path, caplog):
    def restart_on(directory):
        alone.kill()
        alone.directories[0] = directory
        alone.start()

    right = alone.directories[0]
    with strandline.open(alone.address, timeout=600) as journal, running(mailer := mailer_of(journal), send):
        journal.append(INVOICE)
        assert mailer.wait_caught_up(LONG)
        restart_on(tmp_path / "empty")
        until(lambda: logged(caplog, logging.WARNING, "for up to 15 minutes: "))
        with pytest.raises(strandline.Refused, match="expected the store") as refused:
            journal.named_follower("new").run(send)
        assert refused.type is strandline.Refused

        restart_on(right)
        journal.append(INVOICE)
        assert mailer.wait_caught_up(LONG)
        assert mailed(journal) == invoices(journal)
    assert not logged(caplog, logging.ERROR, ENDED)


def test_a_refused_token_ends_a_run_at_once_and_is_logged(alone, tmp_path, caplog):
    token = tmp_path / "token"
    token.touch(0o600)
    token.write_text("a-long-enough-secret-for-the-server")
    with strandline.open(alone.address, timeout=600) as journal, ThreadPoolExecutor() as pool:
        run = pool.submit(mailer_of(journal).run, send)
        until(lambda: checkpoints(journal))
        alone.kill()
        alone.flags += ["--token-file", token]
        alone.start()
        assert isinstance(run.exception(LONG), strandline.Refused)
    assert logged(caplog, logging.ERROR, f"{ENDED}: Refused")


def test_each_end_that_the_program_has_not_asked_for_is_logged(journal, caplog):
    async def send_async(invoice):
        return send(invoice)

    def interrupt(_):
        raise KeyboardInterrupt

    journal.append(INVOICE)
    cases = [
        (lambda _: sys.exit(), SystemExit, 1),
        (send_async, TypeError, 1),
        (lambda invoice: send_async(invoice), TypeError, 1),
        (interrupt, KeyboardInterrupt, 0),
    ]
    for handler, error, lines in cases:
        caplog.clear()
        with pytest.raises(error):
            mailer_of(journal).run(handler)
        assert len(logged(caplog, logging.ERROR, ENDED)) == lines

    with pytest.raises(strandline.Refused, match="A new name would instead handle all old events again"):
        journal.named_follower("mailer", type="other").run(send)
    with pytest.raises(strandline.Closed):
        mailer_of(journal).run(lambda _: journal.close())
    assert len(logged(caplog, logging.ERROR, ENDED)) == 2


def test_a_close_and_a_wait_end_without_a_server(alone, caplog):
    with strandline.open(alone.address, timeout=86_400) as journal, ThreadPoolExecutor() as pool:
        holder = mailer_of(journal)
        async_holder = journal.named_follower("async")
        held = [pool.submit(holder.run, send), pool.submit(asyncio.run, async_holder.run_async(lambda _: None))]
        journal.append(INVOICE)
        assert holder.wait_caught_up(LONG)
        assert async_holder.wait_caught_up(LONG)
        alone.kill()

        unconnected = journal.named_follower("unconnected")
        waiting = pool.submit(unconnected.run, send)
        holder.close()
        async_holder.close()
        assert not holder.wait_caught_up(0)
        assert not asyncio.run(holder.wait_caught_up_async(0))
        unconnected.close()
        waiting.result(LONG)
        for run in held:
            with pytest.raises(strandline.Unavailable, match="could not release its name"):
                run.result(LONG)
    assert logged(caplog, logging.WARNING, ENDED)
    assert not logged(caplog, logging.ERROR, "")


async def await_cancelled_future():
    reply = asyncio.get_running_loop().create_future()
    reply.cancel()
    await reply


async def cancel_own_task():
    """Some libraries implement a timeout like this."""
    asyncio.current_task().cancel()
    await asyncio.sleep(0)


@pytest.mark.parametrize("hiccup", [await_cancelled_future, cancel_own_task])
def test_any_other_cancellation_is_a_failure_of_the_handler(journal, caplog, hiccup):
    hiccups = [hiccup]

    async def handler(invoice):
        if hiccups:
            await hiccups.pop()()
        return send(invoice)

    async def main():
        mailer = mailer_of(journal, patience=0.5)
        run = asyncio.create_task(mailer.run_async(handler))
        assert await mailer.wait_caught_up_async(LONG)
        mailer.close()
        await run

    journal.append(INVOICE)
    asyncio.run(main())
    assert mailed(journal) == [1]
    assert logged(caplog, logging.ERROR, "the handler has failed on event 1: CancelledError")


def test_a_cancellation_that_misses_the_handler_changes_nothing(journal, caplog):
    def handler(invoice):
        asyncio.current_task().cancel()
        return send(invoice)

    async def main():
        mailer = mailer_of(journal, checkpoint_every=2)
        run = asyncio.create_task(mailer.run_async(handler))
        assert await mailer.wait_caught_up_async(LONG)
        mailer.close()
        await run

    journal.append([INVOICE] * 3)
    asyncio.run(main())
    assert mailed(journal) == [1, 2, 3]
    assert not logged(caplog, logging.ERROR, "")


def test_the_first_wait_of_a_guest_ends_although_the_owner_is_frozen(path, spawn):
    owner = spawn()
    with strandline.open(path, timeout=86_400) as journal:
        owner.send_signal(signal.SIGSTOP)
        os.waitpid(owner.pid, os.WUNTRACED)
        assert not mailer_of(journal).wait_caught_up(0)
        owner.kill()


@pytest.mark.parametrize("reaction", ["returns", "raises", "waits on"])
def test_a_cancellation_ends_the_run_whatever_the_handler_makes_of_it(journal, caplog, monkeypatch, reaction):
    async def main():
        is_waiting = asyncio.Event()

        async def handler(invoice):
            is_waiting.set()
            try:
                await asyncio.Event().wait()
            except asyncio.CancelledError:
                if reaction == "raises":
                    raise OSError("no answer") from None
                if reaction == "waits on":
                    await asyncio.Event().wait()
            return send(invoice)

        run = asyncio.create_task(mailer_of(journal, checkpoint_every=1).run_async(handler))
        await is_waiting.wait()
        run.cancel()
        with pytest.raises(asyncio.CancelledError):
            await run
        await asyncio.to_thread(until, lambda: place_of(journal)[0] == "released")

    if reaction == "waits on":
        monkeypatch.setattr(_named, "CLOSING_MS", 100)
    journal.append([INVOICE] * 2)
    asyncio.run(main())
    assert mailed(journal) == ([1] if reaction == "returns" else [])
    assert not logged(caplog, logging.ERROR, "")


@pytest.mark.parametrize("is_in_handler", [False, True])
def test_a_scope_of_anyio_and_the_end_of_the_loop_release_the_name(journal, caplog, is_in_handler):
    async def run_until_ready(start):
        is_called = asyncio.Event()

        async def handler(_):
            is_called.set()
            if is_in_handler:
                await asyncio.Event().wait()

        journal.append(INVOICE)
        mailer = mailer_of(journal)
        start(mailer.run_async, handler)
        await is_called.wait()
        assert is_in_handler or await mailer.wait_caught_up_async(LONG)

    async def in_scope():
        async with anyio.create_task_group() as group:
            await run_until_ready(group.start_soon)
            group.cancel_scope.cancel()
        assert place_of(journal)[0] == "released"

    anyio.run(in_scope)
    tasks = []
    asyncio.run(run_until_ready(lambda run, handler: tasks.append(asyncio.create_task(run(handler)))))
    assert place_of(journal)[0] == "released"
    assert not logged(caplog, logging.ERROR, "")


def test_a_forgotten_await_ends_the_run_with_an_error_that_names_it(journal, caplog):
    mailer = mailer_of(journal)

    async def handler(_):
        return asyncio.get_running_loop().create_future()

    journal.append(INVOICE)
    with pytest.raises(TypeError, match="add `await`"):
        asyncio.run(mailer.run_async(handler))
    assert logged(caplog, logging.ERROR, "returned a Future without waiting for it; add `await`")
    assert place_of(journal) == ("released", 0)


FORKING = """
    def send(invoice):
        child = os.fork()
        if child == 0:
            print("mail", invoice.seq)
            {child_ends}
        else:
            os.waitpid(child, 0)
            if invoice.seq == 2:
                mailer.close()

    mailer = journal.named_follower("mailer", type="invoice.issued", patience=86_400)
    try:
        mailer.run(send)
    except strandline.Refused as error:
        assert "was forked" in str(error)
        os._exit(0)
    print("closed")
"""


@pytest.mark.parametrize("child_ends", ["sys.exit()", "return", "raise OSError"])
def test_a_forked_child_neither_releases_the_name_nor_works(journal, spawn, child_ends):
    journal.append([INVOICE] * 2)
    output, _ = spawn(FORKING.format(child_ends=child_ends)).communicate(timeout=LONG)
    assert output.splitlines() == ["mail 1", "mail 2", "closed"]
    assert [it["state"] for it in checkpoints(journal)] == ["held", "held", "released"]


def test_a_running_follower_gets_an_event_erased_that_it_had_read_before(alone, command):
    def handler(invoice):
        payloads.append(invoice.data)
        if invoice.seq == 1:
            alone.kill()
            command("erase", alone.directories[0], "--event", "2", "--yes")
            alone.start()
        if invoice.seq == 3:
            mailer.close()

    payloads = []
    with strandline.open(alone.address, timeout=600) as journal:
        journal.append([Event(INVOICE.type, "/billing", "secret")] * 3)
        mailer = mailer_of(journal, checkpoint_every=1)
        mailer.run(handler)
    assert payloads == [b"secret", b"", b"secret"]
