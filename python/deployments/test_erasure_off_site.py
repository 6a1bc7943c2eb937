"""Follows docs/erasure.md with restic, and searches every stored piece of the repository."""

import subprocess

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
    for name in "DATA", "COPY", "RESTIC_REPOSITORY", "RESTIC_CACHE_DIR":
        monkeypatch.setenv(name, str(tmp_path / name.lower()))
    monkeypatch.setenv("RESTIC_PASSWORD", "secret")
    (tmp_path / "shop-upload").write_text(block("Upload", "off-site.md"))
    upload = block("Upload again").replace("/usr/local/bin/", "./")

    with strandline.open("data") as journal:
        fill(journal)
    shell(block("Set up", "off-site.md"))
    for tag in "all", "quick":
        shell(f'cd "$COPY" && restic backup --host shop --tag {tag} --time "$(date -d yesterday "+%F %T")" .')
    shell(block("Erase"))
    shell(upload)
    assert is_stored(SECRET)

    shell(block("Forget"))
    assert not is_stored(SECRET)
    shell(block("Check", "off-site.md"))
    shell("rm -r data copy")
    shell(block("Recover", "off-site.md"))
    assert not holders(tmp_path)
    assert holders(tmp_path, KEPT) == {"data", "copy"}
