"""Checks the read model of docs/python.md. That of the Rust guide is in python/deployments/test_growth.py."""

import sys

from guides import save_modules
from read_model import assert_counts_each_event_once, guide_program

MAIN = """
import sys, threading
journal = strandline.open(sys.argv[1], timeout=600)
with open_model():
    print("open", flush=True)
def close():
    sys.stdin.read()
    journal.close()
threading.Thread(target=close, daemon=True).start()
keep_up(journal)
"""


def test_two_instances_count_each_event_once_despite_kills(journal, path, tmp_path):
    save_modules(tmp_path)
    program = guide_program("python.md", "python") + MAIN
    assert_counts_each_event_once([sys.executable, "-c", program], path, journal, tmp_path)
