"""Runs examples/rescue.py against a server, with exports that editors and other tools have saved again."""

import json
import re
import subprocess
import sys

import pytest
from reader import ROOT

HEAD = '"time":"2024-05-06T07:08:09.123Z","domain":1,"type":"sold","source":"/ä"'
EXPORT = f"""\
{{"sequence":1,{HEAD},"tags":["a b","data"],"data":{{"a":[1.5,"x \\" y"],"data":{{}}}}}}
{{"sequence":2,{HEAD},"batch":[1,2],"data":null}}
{{"sequence":3,{HEAD},"batch":[2,2],"text":" two\\nlines\u2028"}}
{{"sequence":4,{HEAD},"data_base64":"/wA="}}
{{"sequence":5,{HEAD},"data_base64":"/wA="}}
"""
ODD_EXPORT = f'{{"sequence":1,{HEAD},"data":{{"b": 1.50,"a":"\\u00e4ä\\/" ,"n":1e2}}}}\n'


def parsed(text):
    return [json.loads(line) for line in text.split("\n") if line]


def printed(text, **options):
    return "".join(json.dumps(event, **options) + "\n" for event in parsed(text))


# These forms keep the bytes of the payloads in EXPORT.
FORMS = {
    "untouched": EXPORT.encode(),
    "blank lines": ("\n" + EXPORT.replace("\n", "\n \t\n")).encode(),
    "no final newline": EXPORT.rstrip().encode(),
    "CRLF and BOM": EXPORT.replace("\n", "\r\n").encode("utf-8-sig"),
    "UTF-16": EXPORT.replace("\n", "\r\n").encode("utf-16"),
    "sorted": printed(EXPORT, sort_keys=True, separators=(",", ":")).encode(),
    "indented": printed(EXPORT, indent=2).encode(),
    "local times": EXPORT.replace("07:08:09.123Z", "12:38:09.123+05:30").encode(),
}
LAST = f'{{"sequence":6,{HEAD},"data":1}}'.encode()
MISTAKES = {
    "Expecting": LAST[:-1],
    "must be a JSON object": b"[" + LAST + b"]",
    "not valid utf-8": LAST.decode().encode("latin-1"),
    "NaN is not JSON": LAST.replace(b":1}", b":NaN}"),
    "`sequence` is missing": LAST.replace(b'"sequence":6,', b""),
    "`sequence` cannot be": LAST.replace(b":6", b':"6"'),
    "`tags` cannot be": LAST.replace(b"}", b',"tags":[1]}'),
    "`Data` is repeated or unknown": LAST.replace(b"data", b"Data"),
    "`data` is repeated or unknown": LAST.replace(b"}", b',"data":2}'),
    "exactly one of": LAST.replace(b',"data":1', b""),
    "`time_ms` is missing": re.sub(b'"2024.*?"', b"null", LAST),
    "month": LAST.replace(b"-05-", b"-13-"),
    "base64": LAST.replace(b'"data":1', b'"data_base64":"?"'),
}


def rescue(server, content):
    command = [sys.executable, ROOT / "examples/rescue.py", server.address, "0"]
    return subprocess.run(command, input=content, capture_output=True, check=False)


def stored(server):
    """Returns the export of the server, without the tags of calls."""
    text = subprocess.check_output(["strandline", "export", *server.directories]).decode()
    return re.sub(r',?"strandline\.call:\w+"', "", text).replace('"tags":[],', "")


@pytest.mark.parametrize("form", FORMS)
def test_each_form_of_a_file_stores_the_same_events_once(alone, form):
    for content in FORMS[form], EXPORT.encode():
        done = rescue(alone, content)
        assert done.returncode == 0, done.stderr
        assert stored(alone) == EXPORT


@pytest.mark.parametrize(
    "data", ['{"b": 1.50, "b":"\\u00e4ä\\ud800" }', "9" * 5000, "1e999", '",\\"data\\":"'], ids=lambda data: data[:9]
)
def test_a_payload_keeps_its_bytes_wherever_its_member_is(alone, data):
    assert rescue(alone, f'{{ "data" : {data} , "sequence":1,{HEAD}}}'.encode()).returncode == 0
    assert stored(alone) == f'{{"sequence":1,{HEAD},"data":{data}}}\n'


# With the number 7, only the id of the call identifies the event. With 1, it looks like a part of the shared past.
@pytest.mark.parametrize("number", [1, 7])
def test_a_reformatted_payload_is_not_stored_again(alone, number):
    export = ODD_EXPORT.replace(":1,", f":{number},", 1)
    for text in export, printed(export), printed(export, sort_keys=True, indent=2):
        done = rescue(alone, text.encode())
        assert done.returncode == 0, done.stderr
        assert stored(alone) == ODD_EXPORT


def test_a_reformatted_event_of_the_shared_past_is_left_out(alone, command):
    alone.kill()
    command("import", *alone.directories, input=ODD_EXPORT.encode())
    alone.start()
    done = rescue(alone, printed(ODD_EXPORT, sort_keys=True).encode())
    assert (done.returncode, done.stdout) == (0, b"")
    assert stored(alone) == ODD_EXPORT


def test_a_number_that_was_rounded_after_the_first_run_is_reported_and_not_stored(alone):
    export = f'{{"sequence":7,{HEAD},"data":12345678901234567890}}'
    assert rescue(alone, export.encode()).returncode == 0
    done = rescue(alone, export.replace("567890}", "567000}").encode())
    assert done.returncode == 1
    assert re.fullmatch(b"line 1, event 7: .* delete its lines\n", done.stderr)
    assert len(parsed(stored(alone))) == 1


@pytest.mark.parametrize("cause", MISTAKES)
def test_a_mistake_is_reported_with_its_line_before_anything_is_stored(alone, cause):
    done = rescue(alone, EXPORT.encode() + b"\n" + MISTAKES[cause])
    assert done.returncode == 1
    assert re.fullmatch(f"line 7: .*{cause}.*\n", done.stderr.decode())
    assert stored(alone) == ""


def test_a_stopped_server_is_reported_in_one_line(alone):
    alone.kill()
    done = rescue(alone, EXPORT.encode())
    assert done.returncode == 1
    assert re.fullmatch(f"{alone.address}: .*run this again\n", done.stderr.decode())
