import sys
from contextlib import nullcontext
from pathlib import Path

import pytest

# The tests of this folder use the helpers of that one.
sys.path.append(str(Path(__file__).parents[1] / "tests"))
from servers import Nats


@pytest.fixture(params=["server", "cluster"])
def nats(request, tmp_path):
    with Nats(tmp_path) if request.param == "cluster" else nullcontext() as nats:
        yield nats
