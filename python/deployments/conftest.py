import os
import sys
from contextlib import closing, nullcontext
from pathlib import Path

import pytest

# The tests of this folder use the helpers of that one.
sys.path.append(str(Path(__file__).parents[1] / "tests"))
from reader import ROOT, Reader
from servers import Nats


@pytest.fixture(params=["server", "cluster"])
def nats(request, tmp_path):
    with Nats(tmp_path) if request.param == "cluster" else nullcontext() as nats:
        yield nats


@pytest.fixture
def reader(tmp_path, monkeypatch):
    target = Path(os.environ.get("CARGO_TARGET_DIR", ROOT / "target")).resolve()
    monkeypatch.setenv("CARGO_TARGET_DIR", str(target / "guides"))
    monkeypatch.setenv("CARGO_PROFILE_DEV_DEBUG", "false")
    monkeypatch.setenv("CARGO_INCREMENTAL", "0")
    with closing(Reader(tmp_path)) as reader:
        yield reader
