"""Follows all of docs/grow.md, and runs the recipes and the Rust read model on a server and on a cluster.

Needs cargo, a `strandline` with the feature `nats`, and a NATS server in NATS_SERVER.
"""

import os
import re
import shlex
from pathlib import Path

import pytest
from guides import files, without_files
from read_model import assert_counts_each_event_once, guide_program
from reader import PYTHON, ROOT, connected, page, programs, replace_once, stated_output
from servers import Served

import strandline

CLONE = shlex.quote(str(ROOT))
READ_MODEL_MAIN = """
use shop::model::{keep_up, open_model};

fn main() -> Result<(), Box<dyn std::error::Error + Send + Sync>> {
    let store = strandline_http::connect(&std::env::args().nth(1).ok_or("name a server")?)?;
    open_model()?;
    println!("open");
    let closer = store.clone();
    std::thread::spawn(move || {
        std::io::stdin().lines().count();
        closer.close()
    });
    keep_up(&store)
}
"""


@pytest.fixture
def guide():
    """The page after its installation, with the paths of this machine."""
    text = page("grow.md")
    text = text[text.index("```console") :]
    text = text.replace("$ nats-server", f"$ {shlex.quote(os.environ['NATS_SERVER'])}")
    text = text.replace("--path ../strandline", f"--path {CLONE}")
    # The project gets the tested versions of the dependencies.
    return replace_once(r"\$ cargo init -q", rf"\g<0> && cp {CLONE}/Cargo.lock .", text)


@pytest.mark.parametrize("languages", ["both", "Rust", "Python"])
def test_the_service_grows_from_a_directory_to_a_cluster(languages, guide, reader):
    if languages == "Rust":
        guide = guide.replace("python sell.py", "cargo run -q")
    if languages == "Python":
        guide = guide.replace("cargo run -q", "python sell.py")
    assert "kill -9" in guide
    reader.follow(guide.replace("python sell.py", f"{PYTHON} sell.py"))
    # The page leaves no program running.
    reader.run("jobs -r")


def create_shop(guide, reader, modules):
    """Creates the project of docs/event-sourcing.md with these files, and the means to reach a server."""
    reader.follow(guide[: guide.index("\n## ")])
    (setup,) = programs(page("event-sourcing.md"), "sh")
    for command in re.findall("cargo add (.*)", setup):
        reader.run(f"cargo add -q {command}".replace("../strandline", CLONE))
    for name, code in modules.items():
        reader.save(name, code)
    names = [Path(name).stem for name in modules if name.startswith("src/")]
    reader.save("src/lib.rs", "".join(f"pub mod {name};\n" for name in names))


def test_the_recipes_need_only_another_opening_line(nats, guide, reader, tmp_path):
    modules = files("rust") | files("python")
    # It needs SQLite.
    del modules["src/model.rs"]
    create_shop(guide, reader, modules)
    runs = [("rust", "src/main.rs", "cargo run -q"), ("python", "main.py", f"{PYTHON} main.py")]
    for language, file, command in runs:
        for number, program in enumerate(without_files(programs(page("recipes.md"), language))):
            with Served(tmp_path / f"{language}-{number}", nats) as served:
                reader.save(file, connected(program, served.address))
                reader.run(command, stated_output(program))


def test_two_instances_of_the_rust_read_model_count_each_event_once(nats, guide, reader, tmp_path):
    model = guide_program("event-sourcing.md", "rust")
    create_shop(guide, reader, {"src/events.rs": files("rust")["src/events.rs"], "src/model.rs": model})
    reader.run("cargo add -q rusqlite@0.44 --features bundled")
    reader.save("src/main.rs", READ_MODEL_MAIN)
    reader.run("cargo build -q")
    program = Path(os.environ["CARGO_TARGET_DIR"], "debug/shop")
    with Served(tmp_path, nats) as served, strandline.open(served.address, timeout=600) as journal:
        assert_counts_each_event_once([program], served.address, journal, tmp_path)
