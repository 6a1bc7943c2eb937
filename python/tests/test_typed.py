"""Typed events return unchanged, or fail with the number of the event."""

import json
import subprocess
import sys
from datetime import date, datetime, timedelta, timezone, tzinfo
from decimal import Decimal
from typing import Any

import pydantic
import pytest

import strandline
from strandline import Event, Query, States
from strandline.typed import TypedEvent


class Bank(TypedEvent):
    SOURCE = "/bank"

    def tags(self):
        return ["account:7"]


class Registered(Bank):
    TYPE = "registered"
    ERASABLE = True
    mail: str


class Paid(Bank):
    TYPE = "paid"
    cents: int
    note: str = ""


class Closed(Bank):
    TYPE = "closed"


class Loose(Bank):
    TYPE = "loose"
    value: Any = None
    hidden: int = pydantic.Field(0, exclude=True)


class Hook(Bank):
    TYPE = "hook"
    specversion: str = "1.0"
    id: str = "1"
    source: str = "/s"
    type: str = "t"
    data: dict[str, str]


def test_a_value_gives_its_type_tags_and_payload_and_returns_unchanged(journal):
    paid = Paid(cents=5)
    assert paid.encode("request:1") == Event("paid", "/bank", '{"cents":5,"note":""}', ["account:7", "request:1"])
    journal.append([paid.encode(), Closed().encode()])
    assert [event.decode(Paid | Closed) for event in journal.select()] == [paid, Closed()]


def test_a_fold_decodes_new_events_of_a_decision(journal):
    balances = States(0, lambda balance, event: balance + event.decode(Paid).cents)
    balance = balances.of(Query(tags="account:7"))
    for _ in range(3):
        journal.decide_on(balance, lambda cents: [Paid(cents=cents + 1).encode()])
    assert journal.read_state(balance)[0] == 7


def test_newer_shapes_cloud_events_and_empty_payloads_are_read(journal):
    cloud_event = json.dumps({"specversion": "1.0", "id": "1", "source": "/s", "type": "paid", "data": {"cents": 5}})
    journal.append(
        [Event("paid", "/s", '{"cents":5,"new":1}'), Event("paid", "/s", cloud_event), Event("closed", "/s")]
    )
    assert [event.decode(Paid | Closed) for event in journal.select()] == [Paid(cents=5), Paid(cents=5), Closed()]


@pytest.mark.parametrize(
    ("event_type", "data", "reason"),
    [
        ("mail.sent", "", "the type is unknown, expected one of `(paid|registered)`, `"),
        ("paid", '{"cnets":5}', "Field required"),
        ("paid", '{"cents":"secret"}', "valid integer"),
        ("paid", '{"cents":NaN}', "expected value"),
        ("paid", b"\xff", "Invalid JSON"),
        ("registered", "null", "should be an object"),
    ],
)
def test_an_unknown_type_or_a_bad_payload_fails_with_the_number_of_the_event(tmp_path, event_type, data, reason):
    with strandline.open(tmp_path) as journal:
        journal.append([Closed().encode(), Event(event_type, "/s", data)])
        with pytest.raises(
            ValueError, match=f"(?s)^cannot decode event 2 of type `{event_type}`: .*({reason})"
        ) as error:
            journal.select()[1].decode(Paid | Registered)
    assert "secret" not in str(error.value)


@pytest.mark.parametrize("cents", [1.5, "5", True, float("nan")])
def test_a_field_of_another_type_is_refused(cents):
    with pytest.raises(ValueError, match="valid integer"):
        Paid(cents=cents)


@pytest.mark.parametrize("cents", [1.5, "5", float("nan")])
def test_a_copy_that_pydantic_has_not_checked_is_refused(cents):
    with pytest.raises(ValueError, match="^cannot encode an event of type `paid`"):
        Paid(cents=1).model_copy(update={"cents": cents}).encode()


@pytest.mark.parametrize(
    "value",
    [
        Loose(value=float("nan")),
        Loose(value=(1, 2)),
        Loose(value=object()),
        Loose(hidden=1),
        Hook(data={"id": "2"}),
        Paid(cents=1).model_copy(update={"cnets": 2}),
    ],
)
def test_a_value_that_cannot_be_read_back_is_refused(value):
    with pytest.raises(ValueError, match="^cannot encode an event of type"):
        value.encode()


class Line(pydantic.BaseModel):
    cents: int
    rate: float = 0.0
    times: list[datetime] = pydantic.Field(default_factory=list)


class Billed(Bank):
    TYPE = "billed"
    line: Line


@pytest.mark.parametrize("line", ['"cents":"5"', '"cents":true', '"cents":1,"rate":NaN', '"cents":1,"rate":"NaN"'])
def test_a_nested_model_is_read_as_strictly_as_the_event(tmp_path, line):
    with strandline.open(tmp_path) as journal:
        journal.append(Event("billed", "/s", '{"line":{' + line + "}}"))
        with pytest.raises(ValueError, match="^cannot decode event 1"):
            journal.select()[0].decode(Billed)


class RepeatedHour(tzinfo):
    """A zone whose clocks have just gone back by one hour."""

    def utcoffset(self, moment):
        return timedelta(hours=2 - moment.fold)


def test_a_time_in_the_hour_that_repeats_keeps_its_offset():
    times = [datetime(2027, 10, 31, 2, 30, tzinfo=RepeatedHour(), fold=fold) for fold in (0, 1)]
    event = Billed(line=Line(cents=1, times=times)).encode()
    assert json.loads(event.data)["line"]["times"] == ["2027-10-31T02:30:00+02:00", "2027-10-31T02:30:00+01:00"]


def test_an_erased_event_is_none_or_an_error_that_says_so(tmp_path):
    with strandline.open(tmp_path) as journal:
        journal.append([Registered(mail="a@example.org").encode(), Closed().encode()])
    subprocess.run(["strandline", "erase", tmp_path, "--tag", "account:7", "--yes"], check=True)
    with strandline.open(tmp_path) as journal:
        registered, closed = journal.select(tags="account:7")
    assert registered.decode(Registered | Closed) is None
    with pytest.raises(ValueError, match="^cannot decode event 2 of type `closed`: it is erased"):
        closed.decode(Registered | Closed)


def test_mistakes_in_the_classes_are_explained(tmp_path):
    class Refunded(Paid):
        pass

    class PaidAgain(Paid):
        TYPE = "paid"

    with pytest.raises(TypeError, match="Refunded needs a type of its own"):
        Refunded(cents=1).encode()
    with strandline.open(tmp_path) as journal:
        for forgotten in Paid(cents=1), [Paid(cents=1)]:
            with pytest.raises(TypeError, match=r"must be the Event that encode\(\) returns, not Paid"):
                journal.append(forgotten)
        journal.append(Paid(cents=1).encode())
        (event,) = journal.select()
    for classes in [Bank, Paid | PaidAgain, Paid | None, [Paid], dict, list[Paid]]:
        with pytest.raises(TypeError, match="^decode needs a class of TypedEvent"):
            event.decode(classes)


class Issued(TypedEvent):
    TYPE = "invoice.issued"
    SOURCE = "/python"
    customer: str
    due: date
    issued: pydantic.AwareDatetime
    total: Decimal
    serial: int
    change: int
    rate: float
    items: dict[int, str]
    note: str | None

    def tags(self):
        return [f"customer:{self.customer}"]


def test_rust_and_python_read_each_other(served):
    invoice = Issued(
        customer='Zoë "7"',
        due=date(2028, 2, 29),
        issued=datetime(2027, 1, 4, 10, 30, 0, 123456, timezone.utc),
        total=Decimal("12345678901234567890.10"),
        serial=2**128 - 1,
        change=-(2**63),
        rate=0.1 + 0.2,
        items={3: "tea"},
        note=None,
    )
    rust = ["strandline-test-client", "typed", served.address, "600"]
    with strandline.open(served.address, timeout=600) as journal:
        journal.append(invoice.encode())
        subprocess.run(rust, check=True)
        ours, theirs = journal.select(tags=invoice.tags())
        assert (theirs.source, theirs.decode(Issued), theirs.data) == ("/rust", invoice, ours.data)

        journal.append(invoice.model_copy(update={"change": 2**63}).encode())
        refused = subprocess.run(rust, check=False, capture_output=True, text=True)
        assert refused.returncode and "expected i64" in refused.stderr


def test_the_module_works_without_pydantic():
    program = "import sys; sys.modules['pydantic'] = None; import strandline; print('ok'); import strandline.typed"
    ran = subprocess.run([sys.executable, "-c", program], check=False, capture_output=True, text=True)
    assert ran.stdout == "ok\n"
    assert "pip install 'strandline[pydantic]'" in ran.stderr
