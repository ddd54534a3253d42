"""Values and exceptions of ordinary applications, without pickle."""

import collections
import enum
import json
import sys
from http import HTTPStatus
from pathlib import Path
from typing import Annotated, Any, Literal, TypedDict

import httpx
import pytest
from pydantic import Base64Str, BaseModel, BeforeValidator, HttpUrl, Json

import hustings as hs
from deployed_app import Receipt
from hustings._serialization import plain_errors, typed
from hustings._serialization.typed.fitting import fits

Status = enum.Enum("Status", {"PAID": "paid"}, type=str)
Reason = enum.Enum("Reason", "FRAUD")
Point = collections.namedtuple("Point", "x y")


class Post(BaseModel):
    cls: int
    tags: Annotated[list[str], BeforeValidator(lambda text: text.split(","))] | None = None
    body: Json | None = None
    files: list[Base64Str] = []


class Row(TypedDict):
    id: int


def travel(value, hint=Any):
    expected = typed.Expected("value", lambda: hint, "")
    return typed.loads_as(typed.dumps(value, "value", 1 << 20, expected), expected)


PLAIN = [
    {Status.PAID: Status.PAID},
    HTTPStatus.OK,
    Point(1, Status.PAID),
    collections.Counter("aab"),
    collections.defaultdict(list, a=[collections.OrderedDict(b=0)]),
    *(type("Own", (type(x),), {})(x) for x in ("", 0, 1.5, [1], (1,), {"a": Point(1, 2)})),
]


@pytest.mark.parametrize("value", PLAIN)
@pytest.mark.parametrize("hint", [Any, dict[str, Any]])
def test_what_json_takes_arrives_in_its_plain_form(value, hint):
    arrived = travel(value, hint)
    assert (arrived, json.dumps(arrived)) == (value, json.dumps(value))
    assert type(arrived).__module__ == "builtins"


@pytest.mark.parametrize(
    ("value", "hint"),
    [
        (Path("/a b"), str | Path),
        ([Path("a")], list[Path]),
        (HttpUrl("https://example.org/a"), HttpUrl),
        (httpx.URL("https://example.org/a"), httpx.URL),
        (collections.Counter("aab"), collections.Counter[str]),
        (Post(cls=3, tags="a,b", body='{"a": 1}', files=["aGk="]), Post),
    ],
)
def test_an_annotated_value_arrives_as_it_was(value, hint):
    assert repr(travel(value, hint)) == repr(value)


class Answer(BaseModel):
    city: str


@pytest.mark.slow
def test_the_results_of_openai_travel():
    # Each test process would import these two thousand modules while it collects.
    import openai
    from openai.types.chat import ParsedChatCompletion
    from openai.types.responses import ParsedResponse

    text = '{"city": "Oslo"}'
    part = {"type": "output_text", "text": text, "annotations": []}
    # Compatible servers leave out required fields, and add others.
    body = {
        "id": "1",
        "provider": {"name": "other"},
        "choices": [
            {"index": 0, "finish_reason": "eos", "message": {"role": "assistant", "content": text}}
        ],
        "output": [{"type": "message", "id": "m", "role": "assistant", "content": [part]}],
    }
    http = sys.modules[openai.DefaultHttpxClient.__mro__[1].__module__.partition(".")[0]]
    transport = http.MockTransport(lambda _: http.Response(200, json=body))
    client = openai.OpenAI(api_key="none", http_client=http.Client(transport=transport))
    chat = client.chat.completions.parse(model="m", messages=[], response_format=Answer)
    arrived = travel(chat, ParsedChatCompletion[Answer])
    assert arrived.choices[0].message.parsed == Answer(city="Oslo")
    assert arrived.to_dict(warnings=False) == chat.to_dict(warnings=False)
    response = client.responses.parse(model="m", input="", text_format=Answer)
    assert travel(response, ParsedResponse[Answer]).output_parsed == Answer(city="Oslo")


@pytest.mark.parametrize(
    ("sent", "hint", "arrived"),
    [
        ([{"id": "a"}], list[Receipt], [Receipt("a")]),
        ("paid", Status, Status.PAID),
        ({"id": "a"}, Receipt | dict, {"id": "a"}),
        (None, Receipt, None),
        ("stop", Receipt, "stop"),
        ("5", int, "5"),
        ({"other": 1}, Row, {"other": 1}),
    ],
)
def test_a_stored_run_builds_a_signal_only_into_classes_that_json_lacks(sent, hint, arrived):
    assert repr(typed.from_plain(sent, typed.of_signal("s", hint))) == repr(arrived)


@pytest.mark.parametrize(
    ("value", "fitting", "other"),
    [
        (1, float, str),
        (None, int | None, int),
        ([{"id": 1}], list[Row], list[Receipt]),
        ({"id": "a"}, dict[str, Any], Row),
        ((1, 2), tuple[int, ...], tuple[int, int, int]),
        ("a", Literal["a"], Status),
    ],
)
def test_a_result_fits_its_annotation_without_conversion(value, fitting, other):
    assert (fits(value, fitting), fits(value, other)) == (True, False)


def test_an_annotation_that_cannot_be_checked_takes_all():
    class Refusing(type):
        def __subclasscheck__(cls, other):
            raise TypeError("only for type checkers")

    assert typed.fits(1, typed.of_signal("s", Refusing("Odd", (), {})))


class DeclinedError(Exception):
    def __init__(self, reasons: list[Reason] | None, status):
        self.reasons, self.status = reasons, status


@hs.task
def decline():
    raise DeclinedError([Reason.FRAUD], HTTPStatus.OK)


@hs.workflow
def catch(is_child):
    try:
        decline.submit().result() if is_child else hs.get_context().step(decline)
    except DeclinedError as error:
        return repr((error.reasons, error.status))


def test_an_annotated_enum_of_an_exception_is_rebuilt_only_in_new_runs(inline):
    assert (
        catch.submit(False).result() == catch.submit(True).result() == repr(([Reason.FRAUD], 200))
    )
    assert plain_errors.rebuild(
        plain_errors.describe(DeclinedError([Reason.FRAUD], 0))
    ).reasons == [1]


RULES = {"retries": 2, "retry_on": OSError, "no_retry_on": KeyError}


@hs.task(**RULES)
def raise_group(names):
    builtins = vars(sys.modules["builtins"])
    group = builtins["ExceptionGroup"]
    raise group(f"attempt {hs.get_context().attempt}", [group("", [builtins[x]() for x in names])])


@hs.workflow
def group_in_step(names):
    hs.get_context().step(raise_group, names)


@pytest.mark.skipif(sys.version_info < (3, 11), reason="Python version: ExceptionGroup needs 3.11")
@pytest.mark.parametrize("task", [raise_group, group_in_step])
@pytest.mark.parametrize(
    ("names", "attempts"),
    [("ConnectionError ValueError", 3), ("OSError KeyError", 1), ("ValueError", 1)],
)
def test_retry_rules_look_into_groups(inline, task, names, attempts):
    assert f"attempt {attempts}" in str(task.submit(names.split()).exception())
