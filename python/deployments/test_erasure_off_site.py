"""Follows docs/erasure.md with restic, and searches every stored piece of the repository."""

import itertools
import subprocess

from off_site import install
from test_erasure_guide import KEPT, SECRET, block, fill, holders, shell

import strandline


def restic(*arguments):
    return subprocess.check_output(["restic", "--no-lock", "--quiet", *arguments], encoding="latin-1")


def is_stored(text):
    """Decrypts all pieces of files, even those that no snapshot uses."""
    blobs = map(str.split, restic("list", "blobs").splitlines())
    return any(text in restic("cat", "blob", name) for kind, name in blobs if kind == "data")


def test_the_secret_leaves_the_repository_and_the_other_events_can_be_recovered(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    install(tmp_path, tmp_path, monkeypatch)

    with strandline.open("data") as journal:
        fill(journal)
    shell(block("Set up", "off-site.md"))
    for tag, day in itertools.product(["all", "quick"], ["yesterday", "tomorrow"]):
        shell(f'cd "$COPY" && restic backup --host shop --tag {tag} --time "$(date -d {day} "+%F %T")" .')
    shell(block("Erase"))
    assert is_stored(SECRET)

    shell(block("Forget"))
    assert not is_stored(SECRET)
    shell("off-site-check")
    shell("rm -r data copy")
    shell(block("Recover", "off-site.md"))
    assert not holders(tmp_path)
    assert holders(tmp_path, KEPT) == {"data", "copy"}
