"""Runs each Python program of the manual in an empty directory. A `# prints:` comment states a line of its output."""

import contextlib
import json
import os
import re
import subprocess
import sys
from pathlib import Path

import pytest
from mailers import until

import strandline

PAGES = [
    "README.md",
    "python/README.md",
    "docs/python.md",
    "docs/python-reference.md",
    "docs/python-eventsourcing.md",
    "docs/recipes.md",
]


def programs_of(page):
    return re.findall(r"```python\n(.*?)```", (Path(__file__).parents[2] / page).read_text(), re.DOTALL)


@pytest.mark.parametrize("page", PAGES)
def test_the_programs_print_what_they_state(page, tmp_path):
    programs = programs_of(page)
    settings = {"PERSISTENCE_MODULE": "strandline.eventsourcing", "STRANDLINE_PATH": "data"}
    assert programs
    for number, program in enumerate(programs):
        (folder := tmp_path / str(number)).mkdir()
        output = subprocess.check_output([sys.executable, "-c", program], cwd=folder, env=os.environ | settings)
        assert output.decode().splitlines() == re.findall("# prints: (.*)", program)
        assert list(folder.glob("*/*.manifest"))


# It stands for a mail provider, and hangs during the first attempt at the second mail.
MAIL = """
import os, time
def send(to, idempotency_key):
    with open("sent", "a+") as sent:
        sent.seek(0)
        is_first_attempt = idempotency_key not in sent.read()
        print(os.getpid(), idempotency_key, to, file=sent)
    if idempotency_key == "invoice-2" and is_first_attempt:
        time.sleep(600)
"""


def test_the_mailer_has_ten_lines_and_outlasts_a_replica(tmp_path):
    (program,) = programs_of("docs/followers.md")
    assert len(program.splitlines()) <= 10
    program = program.replace('type="invoice.issued"', 'type="invoice.issued", patience=1')
    (tmp_path / "mail.py").write_text(MAIL)
    (sent := tmp_path / "sent").touch()

    with strandline.open(tmp_path / "shop", timeout=600) as journal, contextlib.ExitStack() as stack:
        replicas = {}
        for _ in range(2):
            replica = stack.enter_context(subprocess.Popen([sys.executable, "-c", program], cwd=tmp_path))
            stack.callback(replica.kill)
            replicas[str(replica.pid)] = replica
        for number in (1, 2, 3):
            data = json.dumps({"id": number, "to": "ann@example.org"})
            journal.append(strandline.Event("invoice.issued", "/billing", data, f"invoice:{number}"))

        until(lambda: "invoice-2" in sent.read_text())
        hanging = next(line.split()[0] for line in sent.read_text().splitlines() if "invoice-2" in line)
        replicas.pop(hanging).kill()
        assert journal.named_follower("mailer", type="invoice.issued").wait_caught_up(600)
        (survivor,) = replicas.values()
        survivor.terminate()
        assert survivor.wait() == 0
        assert [event.tags for event in journal.select(type="mail.sent")] == [(f"invoice:{n}",) for n in (1, 2, 3)]
    assert {line.split()[1] for line in sent.read_text().splitlines()} == {"invoice-1", "invoice-2", "invoice-3"}
