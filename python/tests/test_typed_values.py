"""A typed value comes back as it was stored, or is refused. Plain pydantic is the reference."""

import dataclasses
import enum
import pickle
import random
import traceback
import uuid
from datetime import date, datetime, time, timedelta, timezone
from decimal import Decimal
from pathlib import Path
from typing import Annotated, Any, Literal
from zoneinfo import ZoneInfo

import pydantic
import pytest
from pydantic import AfterValidator, BaseModel, Field
from pydantic_core import PydanticCustomError
from typing_extensions import TypeAliasType, TypedDict

import strandline
from strandline import Event
from strandline.typed import DecodeError, TypedEvent


class Base(TypedEvent):
    SOURCE = "/test"

    def tags(self):
        return []


def holder(annotation):
    class Held(Base):
        TYPE = "held"
        value: annotation

    return Held


@pytest.fixture(scope="module")
def stored(tmp_path_factory):
    """Gives a function that stores a payload, and returns its event."""
    with strandline.open(tmp_path_factory.mktemp("typed") / "store") as journal:

        def store(payload):
            journal.append(Event("held", "/test", payload))
            return journal.select(backwards=True, limit=1)[0]

        yield store


@pytest.fixture
def read(stored):
    """Gives a function that decodes the JSON of one field."""
    return lambda annotation, json: stored(f'{{"value":{json}}}').decode(holder(annotation)).value


class Colour(enum.Enum):
    RED = "red"


def integer(rng):
    return rng.getrandbits(rng.randrange(1, 100)) * rng.choice([1, -1])


def moment(rng):
    zone = rng.choice([timezone.utc, timezone(timedelta(minutes=-210))])
    return datetime(1, 1, 2, tzinfo=zone) + timedelta(microseconds=rng.getrandbits(58))


LEAVES = [
    (int, integer),
    (float, lambda rng: rng.random() * 10.0 ** rng.randrange(-300, 300)),
    # Quarters near 2^50 have two shortest notations.
    (float, lambda rng: rng.getrandbits(53) / 4),
    (Any, lambda rng: rng.choice([integer(rng), float(integer(rng)), {"a": [rng.random()]}])),
    (Decimal, lambda rng: Decimal(f"{integer(rng)}e{rng.randrange(-40, 5)}")),
    (str, lambda rng: f'\\"{integer(rng)}.5e999 NaN ä'),
    (datetime, moment),
    (datetime | str, lambda rng: rng.choice([moment(rng), "soon"])),
    # A time comes back as a string here.
    (str | datetime, moment),
    (date | datetime, lambda rng: rng.choice([moment(rng), moment(rng).date()])),
    (dict[date, time], lambda rng: {moment(rng).date(): moment(rng).timetz()}),
    (timedelta, lambda rng: timedelta(microseconds=integer(rng) % 10**15 - 10**14)),
    (uuid.UUID, lambda rng: uuid.UUID(int=rng.getrandbits(128))),
    (Colour, lambda _: Colour.RED),
    (Path, lambda _: Path("/a/b")),
]


def generated_type(rng, depth):
    """Returns an annotation, and a function that makes values for it."""
    if depth == 0:
        return rng.choice(LEAVES)
    inner, make = generated_type(rng, depth - 1)
    extra = rng.choice(["allow", "forbid", "ignore"])
    model = pydantic.create_model("Model", __config__={"extra": extra}, type=(inner, ...))
    record = dataclasses.make_dataclass("Record", [("schema", inner)])
    alias = TypeAliasType("Alias", inner)
    return rng.choice(
        [
            (list[inner], lambda rng: [make(rng), make(rng)]),
            (dict[int, inner], lambda rng: {integer(rng): make(rng)}),
            (tuple[alias, alias], lambda rng: (make(rng), make(rng))),
            (model | None, lambda rng: model.model_construct(type=make(rng))),
            (record, lambda rng: record(make(rng))),
            (TypedDict("Members", {"default": inner}), lambda rng: {"default": make(rng)}),
        ]
    )


@pytest.mark.parametrize("seed", range(4))
def test_generated_types_agree_with_plain_pydantic(stored, seed):
    rng = random.Random(seed)
    agreed = 0
    for _ in range(40):
        annotation, make = generated_type(rng, rng.randrange(4))
        held = holder(annotation)
        value = held.model_construct(value=make(rng))
        payload = value.model_dump_json(warnings=False).encode()
        # These are the events that 0.7.0 has stored and read correctly.
        if held.model_validate_json(payload, strict=True, extra="ignore") == value:
            assert value.encode().data == payload
            assert stored(payload).decode(held) == value
            agreed += 1
        else:
            with pytest.raises(ValueError, match="^cannot encode"):
                value.encode()
    assert agreed > 25


def test_a_generated_decimal_is_read_exactly_or_refused(stored):
    rng = random.Random(5)
    as_decimal, as_float = holder(Decimal), holder(float)
    for _ in range(150):
        digits = rng.getrandbits(rng.randrange(40, 70))
        text = f"{Decimal(digits).scaleb(-rng.randrange(1, 9)):f}"
        event = stored(f'{{"value":{text}}}')
        assert event.decode(as_float).value == float(text)
        try:
            assert event.decode(as_decimal).value == Decimal(text)
        except DecodeError:
            assert digits >= 10**15


class Open(BaseModel, extra="allow"):
    pass


class Price(BaseModel):
    amount: Decimal = Decimal(0)
    rate: float = 0.0


@pytest.mark.parametrize(
    ("annotation", "json"),
    [
        (Decimal, "1.123456789012345678"),
        (Decimal, "1e-400"),
        (dict[str, list[Price | None]], '{"a":[{"amount":0.10000000000000001}]}'),
        (float, "9007199254740993"),
        (float, "1e-400"),
        (Price, '{"rate":1e400}'),
        (Any, "[1e400]"),
        (pydantic.Secret[Decimal], "1.123456789012345678"),
        (Annotated[int, Field(strict=False)], "9007199254740993.0"),
        (Open, '{"a":1e400}'),
    ],
)
def test_a_number_that_would_be_rounded_is_refused(read, annotation, json):
    with pytest.raises(DecodeError, match="a number would be rounded"):
        read(annotation, json)


def test_a_float_takes_the_nearest_value_of_a_fraction_and_leaves_other_fields_alone(read):
    price = read(Price, '{"amount":19.90,"rate":0.10000000000000001,"newer":1.123456789012345678}')
    assert price == Price(amount=Decimal("19.90"), rate=0.1)
    assert read(list[float], "[1152921504606846976,1152921504606847000]") == [2.0**60] * 2


def test_an_integer_does_not_block_the_float_that_is_nearest_to_it(stored):
    held = holder(tuple[int, float])
    value = held(value=(2**63 - 1, 2.0**63))
    assert stored(value.encode().data).decode(held) == value


class Card(BaseModel, extra="forbid"):
    cents: int


class Lax(BaseModel, strict=False):
    cents: int


@dataclasses.dataclass
class Cash:
    cents: int


def test_a_nested_value_follows_its_own_settings(read):
    assert read(Open, '{"trace":"t1"}').model_extra == {"trace": "t1"}
    assert read(Lax, '{"cents":"5","newer":1}') == Lax(cents=5)
    assert read(Annotated[int, Field(strict=False)], '"5"') == 5
    for annotation in Card, Card | int, Cash | int, tuple[Cash, Cash] | Cash:
        with pytest.raises(DecodeError):
            read(annotation, '{"cents":500,"voucher":"V1"}')


def test_a_union_takes_no_model_for_another_unless_a_literal_names_it(read):
    voucher = pydantic.create_model("Voucher", amount=(Decimal, ...), code=(str, ...))
    with pytest.raises(DecodeError, match="Voucher.code"):
        read(Price | voucher, '{"amount":"5","code":123}')
    assert read(Visa | Price, '{"kind":"visa","newer":1}') == Visa(kind="visa")


def test_encode_names_the_field_that_would_change():
    with pytest.raises(ValueError, match="another value back in `value`"):
        holder(str | Decimal)(value=Decimal(1)).encode()


def test_a_nested_value_without_settings_ignores_an_added_field(read):
    newer = '{"cents":5,"newer":1}'
    assert read(tuple[Cash, Cash], f"[{newer},{newer}]") == (Cash(5), Cash(5))
    assert read(tuple[Cash, Cash, int | str], f"[{newer},{newer},1]") == (Cash(5), Cash(5), 1)
    assert read(holder(int), '{"value":5,"newer":1}').value == 5
    assert read(TypedDict("Members", {"cents": int}), newer) == {"cents": 5}


@pytest.mark.parametrize(
    ("annotation", "json"),
    [
        (datetime, '"20240305"'),
        (datetime, '"2024-03-05"'),
        (date, '"86400"'),
        (dict[datetime, int], '{"1.5":1}'),
        (pydantic.AwareDatetime, '"2024-03-05T10:00:00"'),
        (timedelta, '"P1M"'),
    ],
)
def test_a_time_is_not_guessed(read, annotation, json):
    with pytest.raises(DecodeError):
        read(annotation, json)


def test_a_time_of_day_that_would_lose_its_zone_is_refused():
    with pytest.raises(ValueError, match="would lose its zone"):
        holder(list[time])(value=[time(9, tzinfo=ZoneInfo("Europe/Berlin"))]).encode()


@pytest.mark.parametrize(
    ("annotation", "json", "value"),
    [
        (pydantic.FutureDatetime, '"2001-01-01T00:00:00Z"', datetime(2001, 1, 1, tzinfo=timezone.utc)),
        (list[pydantic.PastDate], '["9000-01-01"]', [date(9000, 1, 1)]),
        (pydantic.FilePath, '"/no/such/file"', Path("/no/such/file")),
        (pydantic.ImportString, '"random"', random),
    ],
)
def test_a_type_that_depends_on_the_clock_or_the_machine_only_reads(read, annotation, json, value):
    assert read(annotation, json) == value
    with pytest.raises(TypeError, match="depends on the clock or the machine"):
        holder(annotation).model_construct(value=value).encode()


def test_a_missing_field_gets_only_a_constant_default(stored):
    event = stored("{}")
    assert event.decode(holder(Annotated[Price, Field(default_factory=Price)])).value == Price()
    for factory in uuid.uuid4, date.today, lambda: date.today().isoformat():
        with pytest.raises(DecodeError, match="give it a constant default"):
            event.decode(holder(Annotated[Any, Field(default_factory=factory)]))


def refuse(text):
    raise PydanticCustomError("refused", text)


class Visa(BaseModel):
    kind: Literal["visa"]


@pytest.mark.parametrize(
    ("annotation", "json"),
    [
        (dict[str, int], '{"secret":1.5}'),
        (Card, '{"cents":1,"secret":1}'),
        (Annotated[str, AfterValidator(int)], '"secret"'),
        (Annotated[str, AfterValidator(lambda text: {}[text])], '"secret"'),
        (Annotated[str, AfterValidator(refuse)], '"secret"'),
        (Annotated[Visa, Field(discriminator="kind")], '{"kind":"secret"}'),
        (ZoneInfo, '"secret"'),
    ],
)
def test_an_error_has_no_part_of_the_payload(read, annotation, json):
    with pytest.raises(DecodeError, match="^cannot decode event") as caught:
        read(annotation, json)
    assert "secret" not in "".join(traceback.format_exception(caught.value))
    assert caught.value.__context__ is None


def test_an_unknown_type_differs_from_a_bad_payload(stored):
    class Other(Base):
        TYPE = "other"

    event = stored("{}")
    for cls, is_unknown_type in (Other, True), (holder(int), False):
        with pytest.raises(DecodeError) as caught:
            event.decode(cls)
        error = pickle.loads(pickle.dumps(caught.value))
        assert (error.seq, error.is_unknown_type) == (event.seq, is_unknown_type)


def test_a_union_can_have_a_name_and_annotations(stored):
    class Other(Base):
        TYPE = "other"

    held = holder(int)
    named = TypeAliasType("Named", held | Other)
    for classes in named, TypeAliasType("Outer", named | Other), Annotated[named, "note"]:
        assert stored('{"value":1}').decode(classes) == held(value=1)


@pytest.mark.filterwarnings("ignore:Field name")
def test_a_field_that_hides_a_method_is_refused(stored):
    class Published(Base):
        TYPE = "held"
        tags: list[str]

    with pytest.raises(TypeError, match="the field `tags` of Published hides"):
        Published(tags=["travel"]).encode()
    assert stored('{"tags":["travel"]}').decode(Published).tags == ["travel"]
    with pytest.raises(DecodeError, match="tags: Field required"):
        stored("{}").decode(Published)

    with pytest.raises(TypeError, match="the field `encode` of Converted hides"):

        class Converted(Base):
            encode: bool
