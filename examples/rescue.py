"""Appends the exported events of a refused node to its cluster.

    strandline export ./saved --after 40 > saved.jsonl
    TOKEN=$(cat token) python3 rescue.py http://b:7878 40 < saved.jsonl

Each atomic batch is stored once, so you can run the script again at any node. No rule or condition checks the events,
so first read "Save the events of a refused node" in docs/cluster-reference.md.
"""

from __future__ import annotations

import argparse
import base64
import hashlib
import json
import os
import re
import sys
import urllib.error
import urllib.request
from collections.abc import Iterable, Iterator
from datetime import datetime
from typing import Any

Json = dict[str, Any]

CALL_TAG = re.compile(r"strandline\.call:([0-9a-f]{32})")
UNCHANGED_MEMBERS = ("type", "source", "domain", "tags", "text")


def post(url: str, request: Json) -> Json:
    """Sends a request of the store protocol, and exits if the node refuses it."""
    token = os.getenv("TOKEN", "")
    headers = {"Content-Type": "application/json", "Authorization": f"Bearer {token}"}
    body = json.dumps(request).encode()
    call = urllib.request.Request(f"{url}/v1/store", body, headers)
    try:
        with urllib.request.urlopen(call, timeout=60) as response:
            answer: Json = json.load(response)
    except urllib.error.HTTPError as error:
        sys.exit(error.read().decode())
    return answer


def read_cluster(url: str, after: int) -> Iterator[Json]:
    """Yields the events of the cluster after this number."""
    page: Json = {"cursor": after, "more": True}
    while page["more"]:
        read = {"query": [{}], "after": page["cursor"]}
        answer = post(url, {"reads": [read]})
        [page] = answer["reads"]
        yield from page["events"]


def payload(event: Json) -> bytes:
    if "text" in event:
        text: str = event["text"]
        return text.encode()
    return base64.b64decode(event.get("base64", ""))


def digest(event: Json) -> int:
    content = None if event.get("erased") else payload(event)
    return hash((event["time"], event["type"], event["source"], content))


def cloud_id(event: Json) -> str | None:
    """Returns the identity of a CloudEvent, or `None` for any other event."""
    try:
        envelope = json.loads(payload(event))
        return repr([envelope[name] for name in ("specversion", "source", "id")])
    except (KeyError, TypeError, ValueError):
        return None


def is_of_follower(event: Json) -> bool:
    """Returns whether a named follower has ended a batch with this event."""
    has_type = event["type"] in ("follower.checkpoint", "follower.names")
    source: str = event["source"]
    return has_type and source.startswith("/strandline/follower")


def is_notice(event: Json) -> bool:
    """Returns whether the event names erased events. In the cluster, other events have their numbers."""
    return (event["type"], event["source"]) == ("strandline-erasure", "strandline")


def time_of(saved: Json) -> int:
    """Returns the time of an exported event, in milliseconds."""
    if not saved["time"]:
        return int(saved["time_ms"])
    # Before 3.11, Python cannot parse the final Z.
    text = saved["time"][:-1] + "+00:00"
    seconds = datetime.fromisoformat(text).timestamp()
    return round(seconds * 1000)


def event_of(line: bytes, saved: Json) -> Json:
    """Converts an exported line, of which `saved` is the parsed form, to an event of the store protocol."""
    event = {name: saved[name] for name in UNCHANGED_MEMBERS if name in saved}
    event["time"] = time_of(saved)
    if "data" in saved:
        # Parsing and printing the JSON would change its bytes.
        _, data = line.decode().split(',"data":', 1)
        event["text"] = data[:-1]
    if "data_base64" in saved:
        event["base64"] = saved["data_base64"]
    return event


def take_call_id(event: Json) -> str | None:
    """Removes the tag of a client's call from the event, and returns the id of that call."""
    tags = event.get("tags", [""])
    found = CALL_TAG.fullmatch(tags[-1])
    if found is None:
        return None
    tags.pop()
    return found[1]


class Known:
    """The events that the cluster already has."""

    def __init__(self, url: str, after: int) -> None:
        self.after = after
        self.cloud_ids: set[str] = set()
        self.digests: dict[int, int] = {}
        for event in read_cluster(url, after):
            self.digests[event["sequence"]] = digest(event)
            identity = cloud_id(event)
            if identity is not None:
                self.cloud_ids.add(identity)

    def compare(self, number: int, event: Json) -> bool:
        """Returns whether the event belongs to the past that both sides share. Pass the events in their order."""
        erased = {**event, "erased": True}
        is_shared = self.digests.get(number) in (digest(event), digest(erased))
        if not is_shared and number > self.after:
            # The histories differ from here on.
            self.digests.clear()
        return is_shared

    def has_cloud_events(self, batch: list[Json]) -> bool:
        return all(cloud_id(event) in self.cloud_ids for event in batch)


def rescue(url: str, after: int, lines: Iterable[bytes]) -> None:
    """Appends each exported batch that the cluster lacks."""
    known = Known(url, after)
    batch: list[Json] = []
    call_id = None
    for line in map(bytes.strip, lines):
        saved = json.loads(line)
        number = saved["sequence"]
        event = event_of(line, saved)
        is_shared = known.compare(number, event)
        call_id = take_call_id(event) or call_id
        batch.append(event)
        if "erased" in saved and not is_shared:
            print(f"event {number} is erased, but the cluster will not mark it so; erase it there too")

        part, parts = saved.get("batch", (1, 1))
        if part != len(batch):
            break
        if part != parts:
            continue

        is_known = is_shared or known.has_cloud_events(batch)
        if is_of_follower(event):
            if not is_shared:
                print(f"event {number} ends the batch of a follower, which is left out")
        elif is_notice(event):
            if not is_shared:
                print(f"event {number} is the notice of an erasure, which is left out; repeat it in the cluster")
        elif call_id or not is_known:
            # The node stores a call only once, so each run must choose the same id.
            call_id = call_id or hashlib.sha256(line).hexdigest()[:32]
            answer = post(url, {"append": {"id": call_id, "after": after, "events": batch}})
            last = answer["stored"] + parts - 1
            print(f"event {number} is now {last}")
        batch = []
        call_id = None

    if batch:
        sys.exit(f"event {number}: an atomic batch is incomplete; export it again")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("url", help="address of a node of the cluster")
    parser.add_argument("after", type=int, help="last number that both sides are known to share")
    arguments = parser.parse_args()
    rescue(arguments.url, arguments.after, sys.stdin.buffer)


if __name__ == "__main__":
    main()
