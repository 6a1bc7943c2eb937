"""Builds the manual as web pages with a search: `build.py OUTPUT`. Needs `mdbook` on the PATH.

docs/SUMMARY.md lists the pages, which can be anywhere in the repository. Any other file that they link is copied as
text, so that a browser shows it. A link to a folder becomes plain text.
"""

import os
import re
import shutil
import subprocess
import sys
import tempfile
from pathlib import Path

HERE = Path(__file__).resolve().parent
ROOT = HERE.parents[1]
SUMMARY = ROOT / "docs/SUMMARY.md"
# A block of code, or a link to a file. The first alternative only keeps the second from matching inside it.
CODE_OR_LINK = re.compile(
    r"^ *```.*?^ *```|\[(?P<text>(?:`[^`\n]*`|[^\[\]`])*)\]\((?P<path>[^)#:\s]+)(?P<anchor>#[^)\s]*)?\)",
    re.DOTALL | re.MULTILINE,
)


def target_of(link: re.Match[str], page: Path) -> Path:
    target = Path(os.path.normpath(page.parent / link["path"]))
    if not target.exists():
        sys.exit(f"{page}: {link['path']} does not exist; correct the link")
    return target


def copy_of(file: Path, source: Path) -> Path:
    """Returns the place of a file in the book's source, and creates its folder."""
    copy = source / file.relative_to(ROOT)
    copy.parent.mkdir(parents=True, exist_ok=True)
    return copy


def copy_page(page: Path, pages: set[Path], source: Path) -> None:
    def rewritten(link: re.Match[str]) -> str:
        if link["path"] is None:
            return link[0]
        target = target_of(link, page)
        if target in pages:
            return link[0]
        if target.is_dir():
            return link["text"]
        suffix = "" if target.suffix == ".svg" else ".txt"
        shutil.copyfile(target, f"{copy_of(target, source)}{suffix}")
        return f"[{link['text']}]({link['path']}{suffix})"

    text = CODE_OR_LINK.sub(rewritten, page.read_text(encoding="utf-8"))
    copy_of(page, source).write_text(text, encoding="utf-8")


def main(output: Path) -> None:
    summary = SUMMARY.read_text(encoding="utf-8")
    pages = {target_of(link, SUMMARY) for link in CODE_OR_LINK.finditer(summary)}
    for unlisted in sorted(set(SUMMARY.parent.glob("*.md")) - pages - {SUMMARY}):
        sys.exit(f"{unlisted} would be missing; add it to {SUMMARY}")

    def from_root(link: re.Match[str]) -> str:
        return f"[{link['text']}]({target_of(link, SUMMARY).relative_to(ROOT).as_posix()})"

    with tempfile.TemporaryDirectory() as book:
        source = Path(book, "src")
        for page in pages:
            copy_page(page, pages, source)
        (source / SUMMARY.name).write_text(CODE_OR_LINK.sub(from_root, summary), encoding="utf-8")
        shutil.copy(HERE / "book.toml", book)
        subprocess.run(["mdbook", "build", book], check=True)
        # mdBook would empty an existing folder.
        shutil.copytree(Path(book, "book"), output)


if __name__ == "__main__":
    if len(sys.argv) != 2 or Path(sys.argv[1]).exists():
        sys.exit("name a new folder for the pages: build.py OUTPUT")
    if shutil.which("mdbook") is None:
        sys.exit("mdbook is not on the PATH; install version 0.5, for example from conda-forge")
    main(Path(sys.argv[1]))
    print(f"open {Path(sys.argv[1], 'index.html')}")
