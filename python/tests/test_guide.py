"""Runs each Python program of the manual in an empty directory. A `# prints:` comment states a line of its output."""

import os
import re
import subprocess
import sys
from pathlib import Path

import pytest
from guides import save_modules, without_files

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
    programs = without_files(programs_of(page))
    settings = {"PERSISTENCE_MODULE": "strandline.eventsourcing", "STRANDLINE_PATH": "data"}
    assert programs
    for number, program in enumerate(programs):
        (folder := tmp_path / str(number)).mkdir()
        save_modules(folder)
        output = subprocess.check_output([sys.executable, "-c", program], cwd=folder, env=os.environ | settings)
        assert output.decode().splitlines() == re.findall("# prints: (.*)", program)
        assert list(folder.glob("*/*.manifest"))
