"""Runs the released programs that the release's own Python tests leave out. The helpers are those of the release."""

import json
import os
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


def test_the_rescue_stores_each_event_once_and_no_checkpoint(tmp_path: Path) -> None:
    with strandline.open(tmp_path / "refused") as journal:
        journal.append([INVOICE, OTHER])
        catch_up(mailer_of(journal), send)
    saved = run("strandline", "export", tmp_path / "refused")
    assert "follower.checkpoint" in saved

    with Served(tmp_path) as served:
        for _ in range(2):
            run(
                sys.executable,
                ROOT / "examples/rescue.py",
                served.address,
                "0",
                lines=saved,
            )
        stored = run(
            "strandline", "export", served.directories[0], "--journal", "event-journal"
        )
    assert [json.loads(line)["type"] for line in stored.splitlines()] == [
        INVOICE.type,
        OTHER.type,
        "mail.sent",
    ]


def test_the_driver_of_the_core_continues_its_journal(tmp_path: Path) -> None:
    run("plain_files", tmp_path / "notes", "hello")
    printed = run("plain_files", tmp_path / "notes", "world")
    assert [line.split()[-1] for line in printed.splitlines()] == ["hello", "world"]


def test_the_durable_subscriber_in_a_process_continues(tmp_path: Path) -> None:
    first, second = (run("in_process", tmp_path / "bus") for _ in range(2))
    assert first == second == ""


def test_the_ledger_and_the_counter_check_what_they_have_recorded(
    tmp_path: Path,
) -> None:
    run(
        "ledger",
        "post",
        tmp_path / "ledger",
        lines="deposit ann 100\ntransfer ann bob 30\n",
    )
    assert "" == run("ledger", "check", tmp_path / "ledger", "--state", "2")
    run("counter", "count", tmp_path / "count", lines="one\nthree\n")
    assert "" == run("counter", tmp_path / "count")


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
