"""The ticket shop of the guides. A code block that starts with a file name is one of its modules.

The programs of the guides can also import two files of examples/.
"""

import contextlib
import functools
import re
import sys
import tempfile
from pathlib import Path
from types import SimpleNamespace

from reader import ROOT, blocks, page

PAGES = ["event-sourcing.md", "python.md", "followers.md", "erasure.md", "recipes.md"]
EXAMPLES = {"python": ["archive.py", "move.py"], "rust": []}
FILE_NAME = re.compile(r"(?:#|//) (\S+\.(?:py|rs))\n")


def files(language):
    """Returns the code of each file by its name."""
    codes = [code for name in PAGES for kind, code in blocks(page(name)) if kind == language]
    named = [(name[1], code) for code in codes if (name := FILE_NAME.match(code))]
    named += [(name, (ROOT / "examples" / name).read_text()) for name in EXAMPLES[language]]
    assert len(dict(named)) == len(named), "two blocks have the same file name"
    return dict(named)


def without_files(codes):
    return [code for code in codes if not FILE_NAME.match(code)]


def save_modules(folder):
    for name, code in files("python").items():
        Path(folder, name).write_text(code)


@functools.cache
def _folder():
    folder = tempfile.TemporaryDirectory()
    save_modules(folder.name)
    return folder


@contextlib.contextmanager
def importable():
    """Each use imports the modules anew, so that they share no cache, like two instances of a service."""
    sys.path.insert(0, _folder().name)
    try:
        yield
    finally:
        sys.path.remove(_folder().name)
        for name in files("python"):
            sys.modules.pop(name.removesuffix(".py"), None)


def run(code):
    """Runs code that can import the modules, and returns its names."""
    names = {"__name__": "guide"}
    with importable():
        exec(code, names)  # noqa: S102
    return SimpleNamespace(**names)


# These classes only encode the events of tests. Another import has its own classes.
events = run("import events").events


def registration(customer, email):
    return events.Registered(customer=customer, email=email).encode()


def sale(ticket, concert=9, customer=7, seats=1):
    order = events.Order(concert=concert, customer=customer, seats=seats)
    return events.Sold(ticket=str(ticket), order=order).encode()
