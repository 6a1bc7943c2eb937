"""A server with a durable subscriber."""

import json
from collections.abc import Hashable
from typing import Any

from guest import Guest

from .appends import Appending
from .base import JOURNAL, Seen, highest, need, succeeded
from .events import BATCH_EVENTS, EXTRA_FILE, NEW_WRITER, acknowledged, announce, record

# The guest has no network card.
URL = "http://127.0.0.1:7878"
STOP = "kill $server && wait $server"
CONSUMED = r'"id":"(\d+)"'


def serve(max_size: str = "1MiB") -> str:
    """Returns a command that starts a server, and ends when it listens."""
    start = f"strandline serve {JOURNAL} --max-size {max_size} >/tmp/up 2>/tmp/log & server=$!"
    wait = "exec 5</tmp/up; read line <&5 || { cat /tmp/log; false; }"
    return f"{{ rm -f /tmp/up; mkfifo /tmp/up; {start}; {wait}; }}"


def post(content_type: str, body: str, route: str) -> str:
    return f"wget -q -O /dev/null --header 'Content-Type: application/{content_type}' {body} '{URL}{route}'"


def publish_batch(guest: Guest) -> int:
    """Publishes an atomic batch, or repeats a refused one. Returns the number of its last event."""
    first = max(acknowledged(guest.said()), default=0) + 1
    last = first + BATCH_EVENTS - 1
    guest.log.append(NEW_WRITER)
    guest.must(f'echo "[$({announce(guest, range(first, last + 1))} | paste -sd ,)]" >/tmp/batch')
    request = post("cloudevents-batch+json", "--post-file /tmp/batch", "/v1/events?atomic=true")
    guest.must(f"{request} && seq {first} {last}")
    return last


def consume(guest: Guest, count: int) -> None:
    """Lets the durable subscriber receive and acknowledge its next events."""
    start = "" if highest(guest.said(), CONSUMED) else "--after 0"
    guest.log.append("consuming")
    guest.must(f"strandline sub {URL} --durable billing {start} --limit {count} >/tmp/received & sub=$!")
    # The subscriber would wait for a server that has ended.
    guest.run("while kill -0 $sub && kill -0 $server; do usleep 20000; done 2>/dev/null; kill -9 $sub")
    guest.must('wait $sub && tail -n 1 /tmp/received | grep -o \'"id":"[0-9]*"\'')


class Serving(Appending):
    def probes(self) -> dict[str, str]:
        subscriptions = f"wget -q -O - {URL}/v1/subscriptions && echo"
        publish = post("cloudevents+json", f"--post-file {EXTRA_FILE}", "/v1/events")
        append = f"{serve()} && {subscriptions} && {publish}; code=$?; {STOP} && [ $code = 0 ]"
        return super().probes() | {"append": append}

    def subscription(self, seen: Seen) -> dict[str, Any]:
        subscriptions: list[dict[str, Any]] = json.loads(succeeded(seen, "append")[0])["subscriptions"]
        need(subscriptions, "the subscription is lost")
        return subscriptions[0]


class Bus(Serving):
    """A new bus stores atomic batches, and the acknowledgements of its subscriber."""

    def run(self, guest: Guest) -> None:
        guest.must(serve())
        for _ in range(3):
            publish_batch(guest)
            consume(guest, BATCH_EVENTS - 1)
        guest.must(STOP)

    def judge(self, seen: Seen, said: list[str]) -> Hashable:
        count = len(self.kept(seen, said)) - 1
        need(count % BATCH_EVENTS == 0, f"{count} events are left, which splits a batch")
        if least := highest(said, CONSUMED):
            position = self.subscription(seen)["acknowledged"]
            most = min(count, said.count("consuming") * (BATCH_EVENTS - 1))
            need(least <= position <= most, f"the subscriber is at {position}, not from {least} to {most}")
        return count


class Retention(Serving):
    """A full bus drops its oldest events, although a subscriber needs them."""

    POSITION = 2
    # These many events take less than half of the limit.
    ALWAYS_RETAINED = 100

    def prepare(self, guest: Guest) -> None:
        record(guest, 152, f"strandline record {JOURNAL} --segment-size 32KiB")
        guest.must(serve())
        consume(guest, self.POSITION)
        guest.must(STOP)

    def run(self, guest: Guest) -> None:
        guest.must(serve())
        for _ in range(4):
            publish_batch(guest)
        guest.must(STOP)

    def check_coverage(self, guest: Guest) -> None:
        guest.must(f"strandline subscriptions {JOURNAL} --json | grep -F '\"gap\":{{'")

    def probes(self) -> dict[str, str]:
        return super().probes() | {"subscriptions": f"strandline subscriptions {JOURNAL} --json"}

    def judge(self, seen: Seen, said: list[str]) -> Hashable:
        may_drop = highest(said, r"sending (\d+)") - self.ALWAYS_RETAINED
        first = min(self.kept(seen, said, may_drop))
        subscription = self.subscription(seen)
        need(subscription["acknowledged"] == self.POSITION, f"the subscriber has moved: {subscription}")
        if first > self.POSITION + 1:
            gap = json.loads(succeeded(seen, "subscriptions")[0])["subscriptions"][0]["gap"]
            is_reported = gap and gap["from"] == self.POSITION + 1 and gap["to"] >= first - 1
            need(is_reported, f"the events before {first} were dropped, but the gap is {gap}")
        return first
