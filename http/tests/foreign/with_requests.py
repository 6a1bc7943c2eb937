"""with_requests.py ADDRESS: publishes, follows and reads pages with the library `requests`."""

import json
import sys
from itertools import islice

import requests

EVENTS = f"{sys.argv[1]}/v1/events"
# Read as Latin-1, the last three contain a line break.
NAMES = ["Müller", "Åberg", "✅", "入"]

session = requests.Session()
session.trust_env = False  # A proxy cannot reach this server.


def follow(count, **parameters):
    with session.get(EVENTS, params=parameters, stream=True) as stream:
        stream.raise_for_status()
        lines = (line for line in stream.iter_lines(decode_unicode=True) if line.startswith("data: "))
        return [json.loads(line.removeprefix("data: ")) for line in islice(lines, count)]


def page(**parameters):
    answer = session.get(EVENTS, params=parameters, headers={"Accept": "application/cloudevents-batch+json"})
    answer.raise_for_status()
    return answer.json()


for name in NAMES:
    session.post(
        EVENTS,
        params={"type": "named", "source": "/python"},
        data=json.dumps(name, ensure_ascii=False).encode(),
        headers={"Content-Type": "application/json"},
    ).raise_for_status()

events = follow(len(NAMES), last_sequence=0)
assert [event["data"] for event in events] == NAMES, events
assert follow(2, lastEventId=2) == events[2:]
assert [event["data"] for event in page()] == NAMES

# The clock of Python has microseconds.
for event in page():
    seconds, _, fraction = event["time"].rstrip("Z").partition(".")
    assert event in page(since=f"{seconds}.{fraction:0<3}999+00:00"), event
print(f"Python, requests: {len(NAMES)} events came back unchanged")
