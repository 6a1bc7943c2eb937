# rescue.py
import base64, hashlib, json, os, re, sys, urllib.error, urllib.request
from datetime import datetime

url, after = sys.argv[1], int(sys.argv[2])


def post(request):
    headers = {"Content-Type": "application/json", "Authorization": "Bearer " + os.getenv("TOKEN", "")}
    call = urllib.request.Request(url + "/v1/store", json.dumps(request).encode(), headers)
    try:
        return json.load(urllib.request.urlopen(call, timeout=60))
    except urllib.error.HTTPError as error:
        sys.exit(error.read().decode())


def payload(event):
    return event["text"].encode() if "text" in event else base64.b64decode(event.get("base64", ""))


def digest(event):
    content = None if event.get("erased") else payload(event)
    return hash((event["time"], event["type"], event["source"], content))


def cloud_id(event):
    try:
        envelope = json.loads(payload(event))
        return repr([envelope[name] for name in ("specversion", "source", "id")])
    except (KeyError, TypeError, ValueError):
        return None


def is_of_follower(event):
    has_type = event["type"] in ("follower.checkpoint", "follower.names")
    return has_type and event["source"].startswith("/strandline/follower")


def event_of(line, saved):
    event = {name: saved[name] for name in ("type", "source", "domain", "tags", "text") if name in saved}
    if saved["time"]:
        event["time"] = round(datetime.fromisoformat(saved["time"][:-1] + "+00:00").timestamp() * 1000)
    else:
        event["time"] = saved["time_ms"]
    if "data" in saved:  # Parsing and printing the JSON would change its bytes.
        event["text"] = line.decode().split(',"data":', 1)[1][:-1]
    if "data_base64" in saved:
        event["base64"] = saved["data_base64"]
    return event


known, digests = set(), {}
page = {"cursor": after, "more": True}
while page["more"]:
    [page] = post({"reads": [{"query": [{}], "after": page["cursor"]}]})["reads"]
    known.update(filter(None, map(cloud_id, page["events"])))
    digests.update((event["sequence"], digest(event)) for event in page["events"])

batch, call_id = [], None
for line in map(bytes.strip, sys.stdin.buffer):
    saved = json.loads(line)
    event = event_of(line, saved)
    is_shared = digests.get(saved["sequence"]) in (digest(event), digest({**event, "erased": True}))
    if not is_shared and saved["sequence"] > after:
        digests.clear()  # The histories differ from here on.
    if re.fullmatch(r"strandline\.call:[0-9a-f]{32}", event.get("tags", [""])[-1]):
        call_id = event["tags"].pop()[-32:]
    batch.append(event)
    part, parts = saved.get("batch", (1, 1))
    if part != len(batch):
        break
    if part == parts:
        is_known = is_shared or known.issuperset(map(cloud_id, batch))
        if is_of_follower(event):
            if not is_shared:
                print(f"event {saved['sequence']} ends the batch of a follower, which is left out")
        elif call_id or not is_known:
            call_id = call_id or hashlib.sha256(line).hexdigest()[:32]
            answer = post({"append": {"id": call_id, "after": after, "events": batch}})
            print(f"event {saved['sequence']} is now {answer['stored'] + parts - 1}")
        batch, call_id = [], None
if batch:
    sys.exit(f"event {saved['sequence']}: an atomic batch is incomplete; export it again")
