"""Erases an event in a cluster as docs/erasure.md describes, and saves its directories and its new log."""

import json
import shutil
import subprocess
import tempfile
from pathlib import Path

import strandline
from followers import as_web_1
from mailers import INVOICE, LONG, catch_up, mailer_of, send, until
from servers import Nats, Served, fetch
from store import ask, call, save_log


def run(*arguments):
    subprocess.run(["strandline", *arguments], check=True)


def needs_takeover():
    """The releases without `cluster leave` erase in any stopped node."""
    return b"  leave " in subprocess.check_output(["strandline", "cluster", "-h"])


def mail(served, *invoices):
    """Appends invoices, and lets the mailer handle them."""
    with strandline.open(served.addresses[0], timeout=LONG) as journal:
        journal.append(invoices)
        catch_up(mailer_of(journal), send)


def stop(served):
    """Stops the nodes when all have the same events."""
    for address in served.addresses:
        assert call(address, {})["answer"]["fresh"]
    for process in served.processes.values():
        process.terminate()
        assert process.wait() == 0


def delete_stream(nats):
    (stream,) = ask(nats, "STREAM.LIST", {})["streams"]
    assert ask(nats, f"STREAM.DELETE.{stream['config']['name']}", None)["success"]
    for monitor in nats.monitors:
        url = f"http://{monitor}/jsz"
        until(lambda url=url: not json.loads(fetch(url))["streams"])


@as_web_1
def write():
    with (
        tempfile.TemporaryDirectory() as work,
        Nats(Path(work)) as nats,
        Served(Path(work), nats) as served,
    ):
        first, *others = served.directories
        mail(served, strandline.Event(INVOICE.type, "/billing", "ann@example.org"))
        stop(served)
        shutil.copytree(others[0], "unerased-node")

        if needs_takeover():
            run("cluster", "takeover", first)
        delete_stream(nats)
        run("erase", first, "--event", "1", "--yes")
        served.start(0)
        run("backup", first, "--to", "erased-copy")
        for directory in others:
            shutil.rmtree(directory)
            run("restore", "erased-copy", "--to", directory)
        served.start(1, 2)

        mail(served, INVOICE)
        with strandline.open(served.address, timeout=LONG) as journal:
            journal.append(INVOICE)
        stop(served)
        shutil.copytree(first, "erased-node")
        shutil.copytree(others[0], "replaced-node")
        stream = save_log(nats, "erased")
        Path("erased.stream").write_text(json.dumps(stream) + "\n")
