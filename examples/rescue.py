"""Appends the exported events of a refused node to its cluster.

    strandline export ./saved --after 40 > saved.jsonl
    TOKEN=$(cat token) python3 rescue.py http://b:7878 40 < saved.jsonl

Each atomic batch is stored once, so you can run the script again at any node. No rule or condition checks the events,
so first read "Save the events of a refused node" in docs/cluster-reference.md.

The input can have any spacing and any order of members. A tool that reformats it also changes the JSON payloads.
"""

from __future__ import annotations

import argparse
import base64
import hashlib
import http.client
import json
import os
import re
import sys
import urllib.error
import urllib.request
from collections.abc import Iterable, Iterator
from datetime import datetime
from typing import Any, NamedTuple, NoReturn

Json = dict[str, Any]

CALL_TAG = re.compile(r"strandline\.call:([0-9a-f]{32})")
SPACE = re.compile(r"[ \t\r\n]*")
SEPARATOR = re.compile(r"[ \t\r\n:,]*")
STRING_OR_SPACE = re.compile(r'("(?:[^"\\]|\\.)*")|\s+')

REQUIRED_MEMBERS = ("sequence", "time", "domain", "type", "source")
PAYLOAD_MEMBERS = ("data", "text", "data_base64", "erased")
UNCHANGED_MEMBERS = ("type", "source", "domain", "tags", "text")
# The form of each member other than `data`, as compact JSON.
STRING = r'".*"'
FORMS = {
    **dict.fromkeys(("type", "source", "text", "data_base64", "identity"), STRING),
    **dict.fromkeys(("sequence", "domain", "batch_start"), r"\d+"),
    "time": r'".*(Z|[+-]\d\d:\d\d)"|null',
    "time_ms": r"-?\d+",
    "tags": r'\[("([^"\\]|\\.)*",?)*\]',
    "batch": r"\[\d+,\d+\]",
    "erased": "true",
}


class Saved(NamedTuple):
    """An event of the input."""

    line: int
    members: Json
    event: Json


def post(url: str, request: Json, place: str) -> Json:
    """Sends a request of the store protocol. If it fails, exits with a message that begins with `place`."""
    token = os.getenv("TOKEN", "").strip()
    headers = {"Content-Type": "application/json", "Authorization": f"Bearer {token}"}
    body = json.dumps(request).encode()
    try:
        call = urllib.request.Request(f"{url}/v1/store", body, headers)
        with urllib.request.urlopen(call, timeout=60) as response:
            answer: Json = json.load(response)
    except urllib.error.HTTPError as error:
        advice = "; the cluster has this batch in another form, so delete its lines" if error.code == 409 else ""
        sys.exit(f"{place}: {error.read().decode(errors='replace').strip()}{advice}")
    except (OSError, ValueError, http.client.HTTPException) as error:
        sys.exit(f"{place}: {error}; check the address, and run this again")
    return answer


def read_cluster(url: str, after: int) -> Iterator[Json]:
    """Yields the events of the cluster after this number."""
    page: Json = {"cursor": after, "more": True}
    while page["more"]:
        read = {"query": [{}], "after": page["cursor"]}
        answer = post(url, {"reads": [read]}, url)
        [page] = answer["reads"]
        yield from page["events"]


def payload(event: Json) -> bytes:
    if "text" in event:
        text: str = event["text"]
        return text.encode()
    return base64.b64decode(event.get("base64", ""), validate=True)


def digest(event: Json) -> str:
    """Returns a hash that stays the same when a tool reformats the payload, even if it rounds long numbers."""
    content = None
    if not event.get("erased"):
        try:
            content = {"json": json.loads(payload(event), parse_int=float)}
        except (ValueError, RecursionError):
            content = {"bytes": payload(event).hex()}
    text = json.dumps([event["time"], event["type"], event["source"], content], sort_keys=True)
    return hashlib.sha256(text.encode()).hexdigest()


def cloud_id(event: Json) -> str | None:
    """Returns the identity of a CloudEvent, or `None` for any other event."""
    try:
        envelope = json.loads(payload(event))
        return repr([envelope[name] for name in ("specversion", "source", "id")])
    except (KeyError, TypeError, ValueError, RecursionError):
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
        if not -(2**63) <= saved.get("time_ms", 2**63) < 2**63:
            raise ValueError("the member `time_ms` is missing or out of range")
        return int(saved["time_ms"])
    # Before 3.11, Python cannot parse the final Z.
    text = saved["time"].replace("Z", "+00:00")
    seconds = datetime.fromisoformat(text).timestamp()
    return round(seconds * 1000)


def refuse_constant(name: str) -> NoReturn:
    raise ValueError(f"{name} is not JSON")


# Python refuses to convert an integer with thousands of digits.
DECODER = json.JSONDecoder(parse_int=float, parse_constant=refuse_constant)


def skip(pattern: re.Pattern[str], text: str, start: int) -> int:
    found = pattern.match(text, start)
    return found.end() if found else start


def compact(text: str) -> str:
    return STRING_OR_SPACE.sub(r"\1", text)


def members_of(text: str) -> Json:
    """Parses valid JSON as an exported event. `data` remains text, because printing it would change its bytes."""
    if not text.startswith("{"):
        raise ValueError("an event must be a JSON object")
    members: Json = {}
    at = skip(SPACE, text, 1)
    while text[at] != "}":
        name, at = DECODER.raw_decode(text, at)
        start = skip(SEPARATOR, text, at)
        _, end = DECODER.raw_decode(text, start)
        value = text[start:end]
        at = skip(SEPARATOR, text, end)
        if name in members or name not in ("data", *FORMS):
            raise ValueError(f"the member `{name}` is repeated or unknown")
        if name == "data":
            # An export has no line break here, so a tool has added the indentation.
            members[name] = compact(value) if "\n" in value or "\r" in value else value
        elif re.fullmatch(FORMS[name], compact(value)):
            members[name] = json.loads(value)
        else:
            raise ValueError(f"the member `{name}` cannot be {value[:40]}")
    return members


def event_of(saved: Json) -> Json:
    """Converts an exported event to an event of the store protocol."""
    for name in REQUIRED_MEMBERS:
        if name not in saved:
            raise ValueError(f"the member `{name}` is missing")
    if sum(name in saved for name in PAYLOAD_MEMBERS) != 1:
        raise ValueError(f"an event needs exactly one of the members {', '.join(PAYLOAD_MEMBERS)}")
    event = {name: saved[name] for name in UNCHANGED_MEMBERS if name in saved}
    event["time"] = time_of(saved)
    if "data" in saved:
        event["text"] = saved["data"]
    if "data_base64" in saved:
        event["base64"] = saved["data_base64"]
    # A payload that cannot be decoded must fail before anything is stored.
    payload(event)
    return event


def read_export(content: bytes) -> list[Saved]:
    """Parses the whole input, and exits at the first mistake."""
    try:
        text = content.decode(json.detect_encoding(content))
    except UnicodeDecodeError as error:
        line = 1 + error.object[: error.start].decode(error.encoding).count("\n")
        sys.exit(f"line {line}: the text is not valid {error.encoding}; nothing is stored, save the file as UTF-8")

    events = []
    line, start, end = 1, 0, 0
    while (following := skip(SPACE, text, end)) < len(text):
        line += text.count("\n", start, following)
        start = following
        try:
            _, end = DECODER.raw_decode(text, start)
            members = members_of(text[start:end])
            events.append(Saved(line, members, event_of(members)))
        except (ValueError, RecursionError) as error:
            sys.exit(f"line {line}: {error}; nothing is stored, correct this event or export it again")
    return events


def take_call_id(event: Json) -> str | None:
    """Removes the tag of a client's call from the event, and returns the id of that call."""
    tags = event.get("tags") or [""]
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
        self.digests: dict[int, str] = {}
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


def rescue(url: str, after: int, export: Iterable[Saved]) -> None:
    """Appends each exported batch that the cluster lacks."""
    known = Known(url, after)
    batch: list[Json] = []
    call_id = None
    for line, saved, event in export:
        number = saved["sequence"]
        place = f"line {line}, event {number}"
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
            call_id = call_id or hashlib.sha256(f"{number} {digest(event)}".encode()).hexdigest()[:32]
            answer = post(url, {"append": {"id": call_id, "after": after, "events": batch}}, place)
            last = answer["stored"] + parts - 1
            print(f"event {number} is now {last}")
        batch = []
        call_id = None

    if batch:
        sys.exit(f"{place}: an atomic batch is incomplete; export it again")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("url", help="address of a node of the cluster")
    parser.add_argument("after", type=int, help="last number that both sides are known to share")
    arguments = parser.parse_args()
    rescue(arguments.url, arguments.after, read_export(sys.stdin.buffer.read()))


if __name__ == "__main__":
    main()
