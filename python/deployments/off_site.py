"""Installs and configures the files of packaging/off-site as docs/off-site.md describes, below a temporary folder."""

import getpass
import os
import shutil
import subprocess

from reader import ROOT
from test_erasure_guide import block

FILES = ROOT / "packaging/off-site"


def step(title, root):
    """Returns a block of the guide, with `root` in place of the root directory, and with the current user."""
    commands = block(title, "off-site.md").replace("-o shop", f"-o {getpass.getuser()}")
    return commands.replace("/etc/", f"{root}/etc/").replace("/usr/local/", f"{root}/usr/local/")


def install(root, machine, monkeypatch):
    """Puts the scripts on the path, and loads the shipped settings. Only their paths are changed."""
    for folder in "etc/systemd/system", "usr/local/bin":
        (root / folder).mkdir(parents=True)
    for title in "Install", "Create the settings":
        subprocess.check_call(["sh", "-ec", step(title, root)], cwd=FILES)
    monkeypatch.setenv("PATH", str(root / "usr/local/bin"), prepend=os.pathsep)

    loaded = subprocess.check_output(["sh", "-ec", step("Load the settings", root) + "env"], env={}, text=True)
    settings = dict(line.split("=", 1) for line in loaded.splitlines())
    del settings["PWD"]
    settings |= {
        "DATA": machine / "data",
        "COPY": machine / "copy",
        "RESTIC_CACHE_DIR": machine / "cache",
        "RESTIC_REPOSITORY": root / "repository",
        "RESTIC_PASSWORD_FILE": f"{root}{settings['RESTIC_PASSWORD_FILE']}",
    }
    for name, value in settings.items():
        monkeypatch.setenv(name, str(value))


def wrap(program, script, folder, monkeypatch):
    """Puts a shell script in the place of a program. The script can call that program as `real`."""
    wrapper = folder / "wrapper" / program
    wrapper.parent.mkdir(exist_ok=True)
    wrapper.write_text(f'#!/bin/sh -e\nreal() {{ "{shutil.which(program)}" "$@"; }}\n{script}\n')
    wrapper.chmod(0o755)
    monkeypatch.setenv("PATH", str(wrapper.parent), prepend=os.pathsep)
