"""Dataclasses, enums, models, named tuples and zoned times without pickle."""

import enum
import json
import sys
import uuid
from collections import deque
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, make_dataclass
from datetime import datetime
from decimal import Decimal
from pathlib import Path
from typing import Annotated, Any, Generic, Literal, NamedTuple, TypedDict, TypeVar
from zoneinfo import ZoneInfo

import pydantic
import pytest
from pydantic import BaseModel, Field, create_model

import hustings as hs
import service_tasks as app
from harness import eventually, run_command
from hustings._serialization import typed
from processes import free_ports
from service_node import node_at
from service_tasks import Parcel, Speed

T = TypeVar("T")


class Access(enum.Flag):
    READ = 1
    WRITE = 2


class Point(NamedTuple):
    x: float
    speed: Speed | None = None


@dataclass(frozen=True, slots=True)
class Box(Generic[T]):
    items: list[T]


@dataclass
class Price:
    cents: int
    text: str = field(init=False)

    def __post_init__(self):
        self.cents *= 100
        self.text = str(self.cents)


@dataclass
class Insured(Parcel):
    value: int = 5


class Row(TypedDict):
    parcel: Parcel


class Page(BaseModel, Generic[T], extra="allow"):
    items: list[T]


class Order(BaseModel):
    order_id: uuid.UUID = Field(default_factory=uuid.uuid4, alias="orderId")
    tags: list[str] = []
    cents: int = Field(0, ge=0)
    at: datetime | None = None
    url: pydantic.HttpUrl | None = None
    secret: pydantic.SecretStr | None = None
    files: dict[str, Path] = {}
    recent: deque[Parcel] = deque()
    amount: Decimal = Field(Decimal(0), exclude=True)
    parent: "Order | None" = None
    _note: str = ""

    @pydantic.field_validator("tags", mode="before")
    @classmethod
    def split(cls, text):
        return text.split(",")


ORDER = Order(
    tags="a,b",
    at="2026-03-01T10:00:00+02:00",
    url="https://example.org/a",
    secret="key",
    files={"a": "b/c"},
    recent=[Parcel(1)],
    amount="1.50",
    parent=Order(),
)
ORDER._note = "private"


def travel(value, hint):
    return typed.loads_as(
        typed.dumps(value, "value", 1 << 24), typed.Expected("value", lambda: hint, "annotate it")
    )


@pytest.mark.parametrize(
    ("value", "hint"),
    [
        (ORDER, Order),
        (Page[Parcel](items=[Parcel(1)], more=1), Page[Parcel]),
        (pydantic.RootModel[list[Speed]]([Speed.FAST]), pydantic.RootModel[list[Speed]]),
        (Box([Point(1, Speed.FAST)]), Box[Point]),
        (Price(3), Annotated[Price | None, "doc"]),
        ([Parcel(1), Insured(2), "other"], Sequence[Parcel | Insured]),
        (
            {Speed.FAST: (Access.READ | Access.WRITE, {Point(1)})},
            Mapping[Speed, tuple[Access, set[Point]]],
        ),
        ({"parcel": Parcel(1)}, Row),
        (Speed.FAST, Literal[Speed.FAST]),
        (datetime(2026, 10, 25, 2, 30, fold=1, tzinfo=ZoneInfo("Europe/Paris")), Any),
        ({"grams": "1"}, Parcel),
        (("1", Parcel(1)), list[int | Parcel]),
    ],
    ids=lambda x: type(x).__name__,
)
def test_values_arrive_as_they_were(value, hint):
    arrived = travel(value, hint)
    assert (arrived, type(arrived)) == (value, type(value))
    if isinstance(value, BaseModel):
        assert arrived.model_dump_json(exclude_unset=True) == value.model_dump_json(
            exclude_unset=True
        )
    else:
        assert repr(arrived) == repr(value)


@pytest.mark.parametrize(
    ("value", "hint", "text"),
    [
        ({"a": [Parcel(1)]}, dict, "value['a'][0] is a Parcel, which has no annotation"),
        (
            [Insured(1)],
            list[Parcel],
            "value[0] is a Insured, and its annotation Parcel would lose the field 'value'",
        ),
        (Box([Parcel("heavy")]), Box[Parcel], "value.items[0].grams does not fit"),
        (Order.model_construct(cents=-1), Order, "value.cents does not fit"),
        (Parcel(1), int, "does not fit its annotation int"),
        (Access.READ, Speed, "no member of Speed"),
        (Parcel(object()), Parcel, "value.grams (builtins.object) would not survive"),
    ],
)
def test_a_value_that_does_not_fit_is_refused_with_its_path(value, hint, text):
    with pytest.raises(hs.NotSerializableError) as refused:
        travel(value, hint)
    assert text in str(refused.value)


def version(kind, **fields):
    if kind == "model":
        return create_model("Job", **{name: (int, default) for name, default in fields.items()})
    return make_dataclass("Job", [(k, int) if x is ... else (k, int, x) for k, x in fields.items()])


@pytest.mark.parametrize("kind", ["model", "dataclass"])
def test_a_field_with_a_default_can_be_added(kind):
    old, new = version(kind, a=...), version(kind, a=..., b=7)
    assert (travel(old(a=1), new), travel(new(a=1), old)) == (new(a=1), old(a=1))
    with pytest.raises(hs.NotSerializableError, match=r"value\.b would be lost"):
        travel(new(a=1, b=8), old)
    with pytest.raises(hs.NotSerializableError, match=r"value\.b "):
        travel(old(a=1), version(kind, a=..., b=...))


def test_data_never_chooses_what_to_import():
    inner = create_model("Inner", hook=(pydantic.ImportString, ...))
    sent = make_dataclass("Job", ["inner"])({"hook": "this"})
    for receiver in (
        create_model("Job", inner=(inner, ...)),
        make_dataclass("Job", [("inner", inner)]),
    ):
        with pytest.raises(hs.NotSerializableError, match="ImportString"):
            travel(sent, receiver)
    assert "this" not in sys.modules


@pytest.mark.slow
def test_they_travel_as_arguments_inputs_steps_signals_and_results(service):
    future = app.ship.submit(app.pack.submit(Parcel(1), bytes(200_000)))
    eventually(lambda: future.why().kind == "waiting")
    service.signal(future, "more", Parcel(7))
    assert future.result(60) == [Parcel(41), Parcel(7), Parcel(41)]


@pytest.mark.slow
def test_a_misfit_costs_no_retry(service):
    with pytest.raises(hs.NotSerializableError, match="annotate the parameter 'padding'"):
        app.pack.submit(Parcel(1), Parcel(1))
    by_name = service.options(retries=3).submit("service_tasks.pack", Insured(1))
    for future in (by_name, app.unannotated.submit()):
        assert (type(future.exception(60)), future.attempt) == (hs.NotSerializableError, 1)
    assert service.failed(by_name)[0].arguments() == (({"grams": 1, "speed": 1, "value": 5},), {})


def test_the_command_shows_a_result_as_data(service, address):
    future = app.pack.submit(Parcel(1))
    future.result(60)
    shown = run_command("result", future.task_id, HUSTINGS_CONNECT=address)
    assert json.loads(shown.stdout) == {"grams": 21, "speed": 1}


def test_attributes_and_results_of_validators_are_not_computed_again():
    @dataclass
    class Ticket:
        def __post_init__(self):
            self.id = uuid.uuid4()

    class Login(BaseModel):
        word: Annotated[str, Field(max_length=2), pydantic.AfterValidator(lambda x: 3 * x)]
        until: pydantic.FutureDatetime

    ticket, login = Ticket(), Login(word="a", until=datetime(9999, 1, 1))
    login.until = datetime(2000, 1, 1)
    assert (travel(ticket, Ticket).id, travel(login, Login)) == (ticket.id, login)


def test_the_sender_refuses_an_attribute_that_would_be_reset():
    order = Order()
    order._note = Speed.FAST
    with pytest.raises(hs.NotSerializableError, match=r"value\._note would be lost"):
        typed.dumps(order, "value", 1 << 20, typed.Expected("value", lambda: Order, ""))


def test_the_sender_refuses_a_class_that_would_behave_differently():
    base = make_dataclass("Event", ["cents"], namespace={"sign": lambda self: 1})
    refund = make_dataclass("Refund", [], bases=(base,), namespace={"sign": lambda self: -1})
    for cls in (refund, make_dataclass("Other", ["cents"])):
        with pytest.raises(hs.NotSerializableError, match="does not fit its annotation Event"):
            typed.dumps(cls(1), "value", 1 << 20, typed.Expected("value", lambda: base, ""))


@pytest.mark.parametrize("kind", ["model", "dataclass"])
def test_a_new_default_does_not_change_the_call_of_an_id(service, kind):
    call = service.options(task_id=uuid.uuid4(), delay=3600)
    old, new = version(kind, a=...), version(kind, a=..., b=7)
    for job in (old(a=1), new(a=1)):
        call.submit("service_tasks.plain", value=job).accepted(60)
    with pytest.raises(hs.TaskIdConflictError):
        call.submit("service_tasks.plain", value=new(a=1, b=8)).accepted(60)


def test_an_exception_whose_text_needs_an_object_can_be_printed(service):
    assert str(app.refuse.submit().exception(60)) == "5 g"


def test_a_new_field_does_not_make_validators_refuse_their_own_results():
    new = create_model("Order", __base__=Order, notes=(list[str], []))
    assert travel(Order(tags="a,b"), new).tags == ["a", "b"]
    changed = new()
    changed.notes.append("urgent")
    with pytest.raises(hs.NotSerializableError, match=r"value\.notes would be lost"):
        travel(changed, Order)


JOBS = """
import dataclasses, hustings as hs

Job = dataclasses.make_dataclass("Job", {})

@hs.workflow(concurrency=5)
async def work(job: Job):
    return job.a + await hs.get_context().wait_for("more")
"""


@pytest.mark.slow
def test_a_begun_workflow_waits_for_code_that_can_build_its_arguments(tmp_path):
    address = f"127.0.0.1:{free_ports(1)[0]}"

    def deploy(*fields):
        (tmp_path / "jobs.py").write_text(JOBS.format(fields))
        return node_at(tmp_path, address, "--tasks", "jobs", "--data-dir", "data")

    with deploy("a"), hs.Cluster.connect(address) as cluster:
        task_id = cluster.submit("jobs.work", version("dataclass", a=...)(1)).task_id
        eventually(lambda: cluster.why(task_id).kind == "waiting")
    with deploy("a", "b"), hs.Cluster.connect(address) as cluster:
        cluster.signal(task_id, "more", 2)
        eventually(lambda: cluster.why(task_id).kind == "paused")
        assert "args[0].b is missing" in str(cluster.why(task_id))
    with deploy("a"), hs.Cluster.connect(address) as cluster:
        assert cluster.future(task_id).result(60) == 3


def test_combined_flags_keep_their_names_when_they_are_renumbered():
    new = enum.Flag("Access", "ADMIN READ WRITE")
    assert travel(Access.READ | Access.WRITE, new) == new.READ | new.WRITE


def test_a_class_that_still_exists_was_not_renamed():
    assert travel(make_dataclass("Spot", ["x"])(1), Point) == Point(1)
    with pytest.raises(hs.NotSerializableError, match="is a Price, which does not fit"):
        travel(make_dataclass("Price", ["x"])(1), Point)
