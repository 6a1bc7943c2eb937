"""Writes the checkpoints of a named follower in each state."""

import os
import subprocess
import sys
from unittest import mock

import strandline
from mailers import INVOICE, INVOICES, LONG, OTHER, catch_up, running, send, until

# The name of a holder begins with that of its machine.
as_web_1 = mock.patch("socket.gethostname", lambda: "web-1")


def follower(journal, name):
    """The lowest patience keeps a takeover short."""
    return journal.named_follower(name, INVOICES, patience=0.5)


def ignore(_):
    pass


def refuse(_):
    raise ValueError("this handler is meant to fail")


def steer(*flags):
    subprocess.run(["strandline", "followers", "followed", *flags], check=True)


def crash_in(state):
    subprocess.run([sys.executable, "-B", __file__, state], check=True)


@as_web_1
def write():
    with strandline.open("followed") as journal:
        journal.append([INVOICE, OTHER])
        journal.append(INVOICE)
        catch_up(follower(journal, "released"), send)
        for name in "failed", "moved", "retired":
            catch_up(follower(journal, name), ignore)
    crash_in("held")
    with strandline.open("followed") as journal:
        journal.append(INVOICE)
    crash_in("failed")
    steer("--move", "moved", "--through", "2")
    steer("--retire", "retired")


@as_web_1
def crash(state):
    """Ends the process when the follower of this name has this state. A close would release the name."""
    journal = strandline.open("followed")
    instance = follower(journal, state)
    source = f"/strandline/follower/{state}"
    with running(instance, ignore if state == "held" else refuse):
        if state == "held":
            assert instance.wait_caught_up(LONG)
        else:
            until(lambda: b'"state":"failed"' in journal.select(source=source)[-1].data)
        os._exit(0)


if __name__ == "__main__":
    crash(sys.argv[1])
