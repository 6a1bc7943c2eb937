"""Follows the recipe of docs/input.md that moves a table of PostgreSQL or SQLite into typed events.

Needs cargo, sqlite3 and Debian's PostgreSQL.
"""

import json
import os
import re
import shlex
import shutil
import subprocess
import tempfile
from datetime import datetime, timezone
from pathlib import Path

import pytest
from guides import files
from reader import PATIENCE_SECONDS, PYTHON, ROOT, blocks, page, programs

import strandline

CLONE = shlex.quote(str(ROOT))
ROWS = [
    ("customer.registered", r"""{"customer": 7, "email": "\"o'ä|\\\n\"@example.org"}"""),
    ("ticket.sold", '{\n  "ticket": "a1",\n  "order": {"concert": 9, "customer": 7, "seats": 4}\n}'),
    ("mail.sent", '{"cause": "ticket-a1", "cost": 0.10000000000000000000010, "id": 12345678901234567890123}'),
]
# The fields that the types of the shop know.
VALUES = [json.loads(ROWS[0][1]), json.loads(ROWS[1][1]), {"cause": "ticket-a1"}]
TIMES = [datetime(2026, 3, day, 9, tzinfo=timezone.utc) for day in (1, 2, 3)]


def section(heading):
    text = page("input.md")
    return re.search(rf"^### {heading}\n(.*?)^##", text, re.DOTALL | re.MULTILINE)[1]


def table(time_type, data_type):
    """Returns the SQL of a table whose rows are stored newest first."""
    statements = [f"create table events (id bigint, type text, created_at {time_type}, data {data_type});"]
    for number, (kind, data) in reversed(list(enumerate(ROWS))):
        quoted = data.replace("'", "''")
        statements.append(f"insert into events values ({number}, '{kind}', '{TIMES[number]:%F %T}', '{quoted}');")
    return "\n".join(statements)


def run(*command, **options):
    options |= {"check": True, "stdout": subprocess.PIPE, "encoding": "utf-8", "timeout": PATIENCE_SECONDS}
    return subprocess.run(command, **options).stdout  # noqa: PLW1510


@pytest.fixture
def postgres(monkeypatch):
    """A server with the database `shop`. It listens only on a socket in its own folder."""
    tools = max(Path("/usr/lib/postgresql").glob("*/bin/initdb")).parent
    # PostgreSQL refuses to run as root, and another user cannot enter the folders of pytest.
    user = "postgres" if os.geteuid() == 0 else None
    with tempfile.TemporaryDirectory() as folder:
        if user:
            shutil.chown(folder, user)
        for name in [name for name in os.environ if name.startswith("PG")]:
            monkeypatch.delenv(name)
        for name, value in {"PGDATA": f"{folder}/data", "PGHOST": folder, "PGUSER": "clerk"}.items():
            monkeypatch.setenv(name, value)
        as_owner = {"user": user, "cwd": folder}
        run(tools / "initdb", "--no-sync", "--no-locale", "-E", "UTF8", "-A", "trust", "-U", "clerk", **as_owner)
        settings = f"-h '' -k {folder} -c timezone=Asia/Tokyo -c fsync=off"
        run(tools / "pg_ctl", "start", "-t", str(PATIENCE_SECONDS), "-l", "log", "-o", settings, **as_owner)
        try:
            run(tools / "createdb", "shop")
            yield
        finally:
            run(tools / "pg_ctl", "stop", "-m", "immediate", **as_owner)


def psql(sql):
    return run("psql", "-X", "-q", "-v", "ON_ERROR_STOP=1", "shop", input=f"set timezone = 'UTC';\n{sql}")


def follow(reader, text):
    """Saves the files of a section, and runs its commands."""
    for language, content in blocks(text):
        if language == "console":
            reader.follow(f"```console\n{content}```")
        else:
            reader.save(content.split()[1], content)


def assert_python_decodes(reader, tmp_path):
    reader.save("events.py", files("python")["events.py"])
    reader.run(f"{PYTHON} check.py > decoded")
    assert [json.loads(line) for line in (tmp_path / "decoded").read_text().splitlines()] == VALUES
    with strandline.open(tmp_path / "tickets") as journal:
        events = list(journal.select())
    assert [event.time for event in events] == TIMES
    assert [len(event.tags) for event in events] == [1, 3, 1]
    assert b"0.10000000000000000000010" in events[2].content
    assert b"12345678901234567890123" in events[2].content


def assert_rust_decodes(reader, tmp_path):
    # The project gets the tested versions of the dependencies.
    reader.run(f"cargo init -q --name shop && cp {CLONE}/Cargo.lock .")
    (setup,) = programs(page("event-sourcing.md"), "sh")
    for command in re.findall("cargo add (.*)", setup):
        reader.run(f"cargo add -q {command}".replace("../strandline", CLONE))
    reader.save("src/events.rs", files("rust")["src/events.rs"])
    reader.save("src/lib.rs", "pub mod events;\n")
    reader.run("cargo run -q > decoded")
    decoded = [json.loads(line) for line in (tmp_path / "decoded").read_text().splitlines()]
    assert decoded == [{kind: value} for (kind, _), value in zip(ROWS, VALUES)]


@pytest.mark.parametrize("assert_decodes", [assert_python_decodes, assert_rust_decodes])
@pytest.mark.parametrize("types", [("timestamptz", "jsonb"), ("timestamp", "json"), ("timestamptz", "text")])
def test_a_table_of_postgresql_becomes_typed_events(types, assert_decodes, postgres, reader, tmp_path):
    psql(table(*types))
    follow(reader, section("From PostgreSQL") + section("Import and check the events"))
    assert_decodes(reader, tmp_path)


@pytest.mark.parametrize("assert_decodes", [assert_python_decodes, assert_rust_decodes])
def test_a_table_of_sqlite_becomes_typed_events(assert_decodes, reader, tmp_path):
    run("sqlite3", "-bail", tmp_path / "shop.db", input=table("text", "text"))
    follow(reader, section("From SQLite") + section("Import and check the events"))
    assert_decodes(reader, tmp_path)


def test_copy_changes_the_json_as_the_guide_says(postgres):
    def copied(text, options=""):
        return psql(f"copy (select to_json({text}::text)) to stdout {options};")

    assert json.loads(copied(r"E'a\nb'")) == r"a\nb"
    with pytest.raises(json.JSONDecodeError):
        json.loads(copied("""'a"b'"""))
    assert copied("'a'", "(format csv)") == '"""a"""\n'
