"""Checks the links of the built manual, and its search in Chromium: `manual.py FOLDER`."""

import os
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from functools import cache
from html.parser import HTMLParser
from pathlib import Path
from urllib.parse import quote, unquote, urlsplit

# Words that a user searches for, and a page that the search must offer.
SEARCHES = {
    "checkpoint_every": "docs/followers.html",
    "takeover": "docs/cluster-reference.html",
    "erase customer": "docs/erasure.html",
    "handover": "docs/sessions.html",
}
QUIET = ["--disable-background-networking", "--disable-component-update", "--disable-sync", "--disable-quic"]


class Page(HTMLParser):
    def __init__(self, text: str) -> None:
        super().__init__()
        self.ids: set[str] = set()
        self.links: list[str] = []
        self.feed(text)

    def handle_starttag(self, tag: str, attrs: list[tuple[str, str | None]]) -> None:
        for name, value in attrs:
            if value and name == "id":
                self.ids.add(value)
            elif value and name in ("href", "src") and tag != "base":
                self.links.append(value)


@cache
def read(file: Path) -> Page:
    return Page(file.read_text(encoding="utf-8"))


def dead_links(file: Path, page: Page) -> Iterator[str]:
    for link in page.links:
        address = urlsplit(link)
        if address.scheme in ("http", "https"):
            continue
        target = (file.parent / unquote(address.path)).resolve() if address.path else file
        if not target.is_file() or (address.fragment and unquote(address.fragment) not in read(target).ids):
            yield f"{file}: the link {link} is dead"


def in_browser(address: str) -> Page:
    """Returns the page after its scripts have run."""
    with tempfile.TemporaryDirectory() as profile:
        command = ["chromium", "--headless", "--disable-gpu", "--no-first-run", *QUIET, f"--user-data-dir={profile}"]
        if os.geteuid() == 0:
            command.append("--no-sandbox")
        command += ["--virtual-time-budget=60000", "--dump-dom", address]
        return Page(subprocess.run(command, check=True, capture_output=True, encoding="utf-8").stdout)


def faults_of_search(index: Path, words: str, expected: str) -> Iterator[str]:
    page = in_browser(f"{index.as_uri()}?search={quote(words)}")
    found = {urlsplit(link).path for link in page.links if "?highlight=" in link}
    if expected not in found:
        yield f"the search for {words!r} does not offer {expected}, but {sorted(found)}"
    # These include the results and the sidebar, which only the scripts add.
    yield from dead_links(index, page)


def main(folder: Path) -> int:
    files = sorted(folder.glob("**/*.html"))
    faults = [fault for file in files for fault in dead_links(file, read(file))]
    for words, expected in SEARCHES.items():
        faults += faults_of_search(folder / "index.html", words, expected)
    print(*faults, f"{len(faults)} faults in {len(files)} pages and {len(SEARCHES)} searches", sep="\n")
    return int(bool(faults))


if __name__ == "__main__":
    sys.exit(main(Path(sys.argv[1]).resolve()))
