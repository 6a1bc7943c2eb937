"""Lets a node that is behind take over its cluster, and saves the directories and the closed log."""

import json
import shutil
import tempfile
from pathlib import Path

from erased_cluster import run, stop
from servers import Nats, Served
from store import APPENDS, call, save_log


def write() -> None:
    with (
        tempfile.TemporaryDirectory() as work,
        Nats(Path(work)) as nats,
        Served(Path(work), nats) as served,
    ):
        *earlier, last = APPENDS
        for request in earlier:
            assert "stored" in call(served.addresses[0], request)["answer"]
        stop(served)
        served.start(1, 2)
        assert "stored" in call(served.addresses[1], last)["answer"]
        for node in 1, 2:
            served.processes[node].terminate()
            assert served.processes[node].wait() == 0

        first, second, _ = served.directories
        run("cluster", "takeover", first, "--servers", ",".join(nats.clients))
        shutil.copytree(first, "closing-node")
        shutil.copytree(second, "closed-out-node")
        stream = save_log(nats, "closed")
        Path("closed.stream").write_text(json.dumps(stream) + "\n")
