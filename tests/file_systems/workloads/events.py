"""The events of all workloads, a process that appends them, and the check that they are still there."""

import json
import random
from collections import deque

from guest import Guest, Refused

from .base import JOURNAL, Seen, highest, need, succeeded

# A segment of up to 64 KiB would get no index file.
RECORD = f"strandline record {JOURNAL} --segment-size 88KiB --verify quick"
# Some events end in the block in which they begin, and others need several new blocks.
RANDOM_BYTES = (10, 5000, 40, 150, 1200, 10, 2100, 11000, 300)
BATCH_EVENTS = 4
NEW_WRITER = "new writer"


def data_of(number: int) -> str:
    text = random.Random(number).randbytes(RANDOM_BYTES[number % len(RANDOM_BYTES)]).hex()
    return f"secret-{number}-{text}"


def cloud_event(number: int) -> str:
    event = {"specversion": "1.0", "id": str(number), "source": "/s", "type": "t"}
    event |= {"strandlinetags": f"k:{number % 3} n:{number}", "data": data_of(number)}
    return json.dumps(event, separators=(",", ":"))


NUMBERS = range(1, 301)
# The event that a probe appends.
EXTRA = 900
NUMBER_OF = {data_of(number): number for number in [*NUMBERS, EXTRA]}
FILES = {f"event-{number}": f"{cloud_event(number)}\n".encode() for number in [*NUMBERS, EXTRA]}
EXTRA_FILE = f"/data/event-{EXTRA}"


def announce(guest: Guest, numbers: range) -> str:
    """Notes that these events will be sent, and returns a command that prints them."""
    guest.log += [f"sending {number}" for number in numbers]
    return "cat " + " ".join(f"/data/event-{number}" for number in numbers)


def unsent(guest: Guest, count: int) -> range:
    first = highest(guest.said(), r"sending (\d+)") + 1
    return range(first, first + count)


def record(guest: Guest, count: int, command: str = RECORD) -> None:
    """Appends the next events with a new process."""
    guest.log.append(NEW_WRITER)
    guest.must(f"{announce(guest, unsent(guest, count))} | {command} --ack")


class Writer:
    """A process that appends the lines of its input, and answers each with its sequence number."""

    ENDED = r"writer ended (\d+)"

    def __init__(self, guest: Guest, command: str = f"{RECORD} --ack") -> None:
        self._guest = guest
        self._start = len(guest.log)
        guest.log.append(NEW_WRITER)
        guest.must("rm -f /tmp/in; mkfifo /tmp/in")
        guest.must(f"({command} </tmp/in; echo writer ended $?) & writer=$!; exec 4>/tmp/in")

    def append(self, count: int = 1) -> None:
        """Sends the next events together, and waits for their answers."""
        guest = self._guest
        expected = len(self._answers()) + count
        guest.run(f"{announce(guest, unsent(guest, count))} >&4")
        while len(self._answers()) < expected:
            if any(line.startswith("writer ended") for line in guest.said(self._start)):
                raise Refused(f"the writer has ended: {guest.said(self._start)[-4:]}")
            guest.wait_for(rf"\d+|refused: .*|{self.ENDED}", len(guest.log))

    def close(self) -> None:
        self._guest.run("exec 4>&-; wait $writer")
        if self._guest.wait_for(self.ENDED, self._start)[1] != "0":
            raise Refused(f"the writer has failed: {self._guest.said(self._start)[-4:]}")

    def kill(self) -> None:
        self._guest.run("killall -9 strandline; exec 4>&-; wait $writer")

    def _answers(self) -> list[str]:
        return [line for line in self._guest.said(self._start) if is_answer(line)]


def is_answer(line: str) -> bool:
    return line.isdigit() or line.startswith("refused: ")


def acknowledged(said: list[str]) -> dict[int, int]:
    """Returns the number of the event that each acknowledged sequence number has."""
    events = {}
    unanswered: deque[int] = deque()
    for line in said:
        if line == NEW_WRITER:
            unanswered.clear()
        elif line.startswith("sending "):
            unanswered.append(int(line.removeprefix("sending ")))
        elif is_answer(line):
            number = unanswered.popleft()
            if line.isdigit():
                need(int(line) not in events, f"the number {line} was acknowledged twice")
                events[int(line)] = number
    return events


# The number of the event at each sequence number. An erased event and a notice have none.
Stored = dict[int, int | None]


def stored(seen: Seen, probe: str) -> Stored:
    """Reads the output of `cat`, and checks that each payload is one that was sent."""
    events: Stored = {}
    for line in succeeded(seen, probe):
        event = json.loads(line)
        sequence = event["sequence"]
        if event.get("erased") or event["type"] == "strandline-erasure":
            events[sequence] = None
        else:
            need(event["data"] in NUMBER_OF, f"{probe}: event {sequence} has changed")
            events[sequence] = NUMBER_OF[event["data"]]
    numbers = [number for number in events.values() if number is not None]
    need(numbers == sorted(set(numbers)), f"{probe}: events are doubled or out of order: {numbers}")
    return events


def need_kept(events: Stored, promised: dict[int, int], may_drop: int = 0) -> None:
    """Checks that the promised events are there, except perhaps the oldest ones through `may_drop`."""
    first = min(events, default=1)
    need([*events] == [*range(first, first + len(events))], f"the numbers have a hole: {[*events]}")
    need(first <= may_drop + 1, f"the events before {first} were dropped")
    lost = [seq for seq, number in promised.items() if seq >= first and events.get(seq) != number]
    need(not lost, f"the acknowledged events {lost} are lost")


def need_extra(events: Stored) -> None:
    need(
        [*events.values()][-1:] == [EXTRA], "the event that was appended after the power cut is not the last"
    )
