"""Follows docs/grow.md in Python up to the cluster. The whole page is in python/deployments/test_growth.py."""

import re
from contextlib import closing

from reader import PYTHON, Reader, page


def test_the_python_service_moves_from_a_directory_to_a_server(tmp_path):
    text = page("grow.md")
    text = text[text.index("```console") : text.index("\n## Move to a cluster")]
    text = re.sub(r"\$ cargo (init|add) .*\n", "", text)
    text = re.sub("cargo run -q|python sell.py", f"{PYTHON} sell.py", text)
    assert "--token-file" in text
    with closing(Reader(tmp_path)) as reader:
        reader.follow(text)
