"""Fails if a page that `cargo doc` has made of our crates has a dead link: `doc_links.py target/doc`.

rustdoc does not warn of a link to a hidden item, or to a crate that has no pages.
"""

import html
import re
import sys
from collections.abc import Iterator
from pathlib import Path
from urllib.parse import urlsplit

LINK = re.compile(r'<a [^>]*?href="([^"]*)"')
# rustdoc prints this instead of a link whose target it cannot find.
UNRESOLVED = re.compile(r"\[<code>[^<]*</code>\]")
# The documentation of the standard library and other crates, which rustdoc copies into each page.
FOREIGN = re.compile(r'<h2 id="(synthetic|blanket)-implementations".*', re.DOTALL)


def dead_links(page: Path) -> Iterator[str]:
    text = FOREIGN.sub("", page.read_text(encoding="utf-8"))
    yield from UNRESOLVED.findall(text)
    for link in LINK.findall(text):
        address = urlsplit(html.unescape(link))
        if address.scheme in ("http", "https"):
            continue
        if address.scheme or not (page.parent / address.path).exists():
            yield link


def main(folder: Path) -> int:
    pages = sorted(folder.glob("strandline*/**/*.html"))
    dead = [
        f"{page}: {link}" for page in pages for link in sorted(set(dead_links(page)))
    ]
    print(*dead, f"{len(dead)} dead links in {len(pages)} pages", sep="\n")
    return int(bool(dead) or not pages)


if __name__ == "__main__":
    sys.exit(main(Path(sys.argv[1])))
