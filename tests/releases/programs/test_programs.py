"""Runs the released programs that the release's own Python tests leave out. The helpers are those of the release."""

import json
import os
import re
import subprocess
import sys
from contextlib import closing
from pathlib import Path

import strandline
from mailers import INVOICE, LONG, OTHER, catch_up, mailer_of, send
from read_model import assert_counts_each_event_once
from reader import ROOT, Reader, blocks, page
from servers import Served


def run(*command: str | Path, lines: str = "") -> str:
    direct = os.environ | {"no_proxy": "*"}
    return subprocess.check_output(command, input=lines, env=direct, text=True)


def test_the_commands_of_the_operations_guide_print_what_it_shows(
    tmp_path: Path,
) -> None:
    with closing(Reader(tmp_path)) as reader:
        reader.follow(page("operations.md"))


def test_the_rust_read_model_counts_each_event_once(tmp_path: Path) -> None:
    with (
        Served(tmp_path) as served,
        strandline.open(served.address, timeout=LONG) as journal,
    ):
        assert_counts_each_event_once(["read_model"], served.address, journal, tmp_path)


def test_the_rescue_stores_each_event_once_and_no_batch_of_a_follower(
    tmp_path: Path,
) -> None:
    refused = tmp_path / "refused"
    with strandline.open(refused) as journal:
        journal.append([INVOICE, OTHER])
        catch_up(mailer_of(journal), send)
    saved = run("strandline", "export", refused)
    assert "follower.checkpoint" in saved

    rescue = ROOT / "examples/rescue.py"
    with Served(tmp_path) as served:
        for _ in range(2):
            run(sys.executable, rescue, served.address, "0", lines=saved)
        (directory,) = served.directories
        stored = run("strandline", "export", directory, "--journal", "event-journal")
    types = [json.loads(line)["type"] for line in stored.splitlines()]
    assert types == [INVOICE.type, OTHER.type]


def test_the_driver_of_the_core_continues_its_journal(tmp_path: Path) -> None:
    run("plain_files", tmp_path / "notes", "hello")
    printed = run("plain_files", tmp_path / "notes", "world")
    assert printed == "record 1 is durable\n0 hello\n1 world\n"


def test_the_bus_in_a_process_continues_its_numbers(tmp_path: Path) -> None:
    run("in_process", tmp_path / "bus")
    printed = run("in_process", tmp_path / "bus")
    # The lines of the subscribers depend on the order of the threads.
    assert re.findall("published (.*)", printed) == ["4", "5", "6"]


def test_the_ledger_shows_its_balances(tmp_path: Path) -> None:
    postings = "deposit ann 100\ntransfer ann bob 30\n"
    run("ledger", "post", tmp_path / "ledger", lines=postings)
    printed = run("ledger", "check", tmp_path / "ledger", "--state", "2")
    assert printed.endswith("state: ann 70\nstate: bob 30\n")


def test_the_counter_checks_what_it_has_recorded(tmp_path: Path) -> None:
    counts = run("counter", "count", tmp_path / "count", lines="one\nthree\n")
    assert counts == "3\n8\n"
    assert "2, all as recorded" in run("counter", tmp_path / "count")


def test_the_exchange_has_the_state_that_its_page_shows(tmp_path: Path) -> None:
    run(
        "strandline-exchange",
        "run",
        tmp_path / "small",
        "--deterministic",
        "--commands",
        "1000",
    )
    printed = run(
        "strandline-exchange", "replay-check", tmp_path / "small", "--state", "40"
    )
    shown = next(
        text
        for kind, text in blocks((ROOT / "examples/README.md").read_text())
        if kind == "text"
    )
    assert printed == shown
