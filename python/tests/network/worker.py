"""A client of a server that takes its calls from standard input. `clients.py` runs it, and describes the lines."""

import os
import sys
import threading

import strandline


def report(line):
    # One write, so that the lines of several threads do not mix.
    os.write(sys.stdout.fileno(), f"{line}\n".encode())


def call(journal, name, length):
    try:
        if name == "follow":
            for event in journal.follow():
                report(f"event {event.source}")
        else:
            journal.append(strandline.Event("called", name, "x" * int(length)))
    except strandline.Error as error:
        report(f"{name} {type(error).__name__} {str(error)!r}")
    else:
        report(f"{name} Ok")


def main(addresses, seconds):
    journal = strandline.open(addresses, timeout=int(seconds))
    for line in sys.stdin:
        threading.Thread(target=call, args=[journal, *line.split()], daemon=True).start()


if __name__ == "__main__":
    main(*sys.argv[1:])
