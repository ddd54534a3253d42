"""What a runner does with one attempt: loads, calls, encodes, and describes what went wrong."""

import asyncio
import itertools
import json
import os
import pickle
import signal
import socket
import struct
import subprocess
import sys
import threading
import time
from collections.abc import Iterator
from enum import IntEnum
from pathlib import Path
from types import ModuleType
from typing import Any

import cloudpickle
import pytest

from hustings import RemoteTaskError, _core
from hustings._base.attempt import Attempt
from hustings._platform import IS_LINUX
from hustings._runner import execution, failures, loading, running, startup
from hustings._runner.answers import Raised, Returned
from hustings._runner.process import call
from hustings._serialization import exceptions
from hustings._serialization.pickling import dumps_result

LIMIT = 2000
needs_groups = pytest.mark.skipif(
    sys.version_info < (3, 11), reason="Python version: exception groups need 3.11"
)


@pytest.fixture(autouse=True)
def _settings(monkeypatch: pytest.MonkeyPatch) -> None:
    configure(monkeypatch, pickle_allowed=True)


def configure(monkeypatch: pytest.MonkeyPatch, *, pickle_allowed: bool) -> None:
    monkeypatch.setattr(running.Process, "payload_limit", LIMIT)
    monkeypatch.setattr(running.Process, "allow_pickle", pickle_allowed)


def test_an_empty_task_creates_no_part_of_its_attempt() -> None:
    attempt = Attempt("t")
    assert type(call(abs, b'{"args": [-1]}', attempt)) is Returned
    assert (attempt.journal, attempt.journal_lock, attempt.cache, attempt.children) == (None,) * 4


@pytest.fixture
def module(monkeypatch: pytest.MonkeyPatch) -> ModuleType:
    """An importable user module."""
    module = ModuleType("user_tasks")
    monkeypatch.setitem(sys.modules, "user_tasks", module)
    return module


def run(fn: Any, *args: Any, codec: str = "json", **kwargs: Any) -> tuple[Any, ...]:
    if codec == "json":
        payload = json.dumps({"args": args, "kwargs": kwargs}).encode()
    else:
        payload = pickle.dumps((args, kwargs), 5)
    return call(fn, payload, Attempt("t", 1, codec=codec))


def value(answer, codec="json"):
    assert type(answer) is Returned, answer
    body, marks, reads = answer
    assert reads == b""
    assert marks == 0
    return json.loads(body) if codec == "json" else pickle.loads(body)


def failure(answer: tuple[Any, ...]) -> tuple[str, str, str, bytes]:
    assert type(answer) is Raised
    pickled, type_name, message, traceback, *_ = answer
    return type_name, message, traceback, pickled


# --- loading -------------------------------------------------------------------------------------


def test_a_reference_is_imported(module: ModuleType) -> None:
    class Outer:
        @staticmethod
        def inner() -> int:
            return 5

    module.Outer = Outer  # type: ignore[attr-defined]
    assert loading.load_function("n", "user_tasks:Outer.inner", None)() == 5


def test_a_task_is_unwrapped_but_other_wrappers_stay(module: ModuleType) -> None:
    def plain() -> str:
        return "plain"

    class Task:
        def __call__(self) -> str:
            return "submitted"

    Task.__module__ = "hustings.task"
    module.task = Task()  # type: ignore[attr-defined]
    module.task.__wrapped__ = plain

    def logged() -> str:
        return "logged " + plain()

    logged.__wrapped__ = plain  # type: ignore[attr-defined]
    module.logged = logged  # type: ignore[attr-defined]
    assert loading.load_function("n", "user_tasks:task", None) is plain
    assert loading.load_function("n", "user_tasks:logged", None)() == "logged plain"


@pytest.mark.parametrize(
    ("reference", "error", "words"),
    [
        ("no_colon", ValueError, "module:qualname"),
        (":f", ValueError, "module:qualname"),
        ("__main__:f", ValueError, "allow pickle"),
        ("user_tasks:f.<locals>.g", ValueError, "top level"),
        ("user_tasks:missing", AttributeError, "has no 'missing'"),
        ("no_such_module_x:f", ModuleNotFoundError, "no_such_module_x"),
        ("user_tasks:number", TypeError, "'n' is a int, which cannot be called"),
    ],
)
def test_a_bad_reference_names_what_is_wrong(
    module: ModuleType, reference: str, error: type[Exception], words: str
) -> None:
    module.number = 3  # type: ignore[attr-defined]
    with pytest.raises(error, match=words):
        loading.load_function("n", reference, None)


def test_a_pickled_function_is_loaded_because_its_node_has_checked_it(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    offset = 4
    blob = cloudpickle.dumps(lambda x: x + offset)
    configure(monkeypatch, pickle_allowed=False)
    assert loading.load_function("n", None, blob)(1) == 5


# --- calling -------------------------------------------------------------------------------------


@pytest.mark.parametrize("codec", ["json", "pickle"])
def test_arguments_and_result_travel(codec: str) -> None:
    def f(a: int, *, b: int) -> list[int]:
        return [a, b]

    assert value(run(f, 1, b=2, codec=codec), codec) == [1, 2]


def test_a_coroutine_function_is_awaited_in_a_loop_of_its_own() -> None:
    async def f(x: int) -> int:
        await asyncio.sleep(0)
        return x * 2

    assert value(run(f, 4)) == 8
    assert value(run(f, 5)) == 10


def test_the_attempt_is_known_while_it_runs_only() -> None:
    seen: list[Any] = []
    run(lambda: seen.append(running.find()))
    assert [(x.task_id, x.number) for x in seen] == [("t", 1)]
    assert running.find() is None


@pytest.mark.parametrize("payload", [b"", b"[1]", b'{"args": 1}', b'{"x": 1}', b'{"args": [NaN]}'])
def test_a_malformed_json_payload_fails_the_attempt(payload: bytes) -> None:
    answer = call(print, payload, Attempt())
    assert failure(answer)[0] in ("builtins.ValueError", "json.decoder.JSONDecodeError")


def test_pickled_arguments_need_permission(monkeypatch: pytest.MonkeyPatch) -> None:
    configure(monkeypatch, pickle_allowed=False)
    type_name, message, _, pickled = failure(run(print, codec="pickle"))
    assert type_name.endswith("CodecRefusedError")
    assert "arguments: pickle is refused" in message
    assert pickled[:1] == exceptions.DATA


# --- results -------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    "result",
    [None, True, 7, -(10**30), 1.5, "é", "\ud800", [], {}, [[1, None], {"a": [{"b": 2.5}]}]],
)
def test_json_values_survive(result: Any) -> None:
    assert value(run(lambda: result)) == result


class Colour(IntEnum):
    RED = 1


class Text(str):
    pass


LOOP: list[Any] = [1]
LOOP.append({"again": LOOP})
DEEP: list[Any] = []
for _ in range(500):
    DEEP = [DEEP]


@pytest.mark.parametrize(
    ("result", "words"),
    [
        ({"a": [1, (2,)]}, r"result\['a'\]\[1\] is a tuple"),
        ([float("nan")], r"result\[0\] is nan"),
        (float("inf"), "result is inf"),
        ({"k": {1: 2}}, r"result\['k'\] has the key 1, an int"),
        ({"s": {1}}, r"result\['s'\] is a set"),
        (b"x", "result is a bytes"),
        (LOOP, "contains itself"),
        (DEEP, "nested more than 200"),
    ],
)
def test_what_json_would_change_is_refused_with_its_path(result: Any, words: str) -> None:
    with pytest.raises((TypeError, ValueError), match=words):
        execution.encode_result("json", result)


def test_a_subclass_that_comes_back_equal_has_its_plain_form() -> None:
    assert execution.encode_result("json", {Text("x"): Colour.RED}) == b'{"x":1}'


def test_shared_parts_that_would_explode_are_refused_early() -> None:
    bomb: list[Any] = [0]
    for _ in range(100):
        bomb = [bomb, bomb]
    with pytest.raises(Exception, match=r"limits\.blob_bytes"):
        execution.encode_result("json", bomb)


@pytest.mark.parametrize("codec", ["json", "pickle"])
def test_a_result_over_the_limit_fails_with_size_limit_and_knob(codec: str) -> None:
    assert value(run(lambda: "x" * (LIMIT - 100), codec=codec), codec)
    type_name, message, _, _ = failure(run(lambda: "x" * LIMIT, codec=codec))
    assert type_name.endswith("PayloadTooLargeError")
    assert str(LIMIT) in message
    assert "limits.blob_bytes" in message


def test_a_value_of_a_class_from_main_is_pickled_by_value() -> None:
    source = "class Point:\n    def __init__(self, x): self.x = x\n"
    namespace: dict[str, Any] = {"__name__": "__main__"}
    exec(source, namespace)
    body = execution.encode_result("pickle", namespace["Point"](3))
    assert pickle.loads(body).x == 3


# --- failures ------------------------------------------------------------------------------------


def test_an_exception_travels_with_its_own_traceback_only() -> None:
    def outer() -> None:
        inner()

    def inner() -> None:
        raise ValueError("no such é")

    type_name, message, traceback, pickled = failure(run(outer))
    assert (type_name, message) == ("builtins.ValueError", "no such é")
    assert "in outer" in traceback
    assert "in inner" in traceback
    assert execution.__file__ not in traceback
    rebuilt = pickle.loads(pickled)
    assert type(rebuilt) is ValueError
    assert rebuilt.args == ("no such é",)


def test_an_exception_in_a_coroutine_shows_no_event_loop() -> None:
    async def f() -> None:
        raise KeyError("k")

    traceback = failure(run(f))[2]
    assert "in f" in traceback
    assert "asyncio" not in traceback


def test_the_cause_of_an_exception_is_shown() -> None:
    def f() -> None:
        try:
            raise OSError("disk")
        except OSError as error:
            raise RuntimeError("job") from error

    assert "OSError: disk" in failure(run(f))[2]


@pytest.mark.parametrize(
    ("statement", "type_name"),
    [
        (lambda: sys.exit(3), "builtins.SystemExit"),
        (lambda: (_ for _ in ()).throw(KeyboardInterrupt), "builtins.KeyboardInterrupt"),
    ],
)
def test_exits_end_the_attempt_and_never_travel_as_objects(statement: Any, type_name: str) -> None:
    name, _, _, pickled = failure(run(statement))
    assert name == type_name
    assert pickled == b"", "raised again, it would end the submitter"


class MuteError(Exception):
    def __str__(self) -> str:
        raise RuntimeError("mute")


class PickyError(Exception):
    def __init__(self, a: int, b: int) -> None:
        super().__init__("picky")


class StickyError(Exception):
    def __reduce__(self) -> Any:
        raise TypeError("sticky")


class KeywordError(Exception):
    def __init__(self, *, code: int) -> None:
        super().__init__(f"code {code}")
        self.code = code


class HeavyError(Exception):
    def __init__(self, lock: Any, page: bytes) -> None:
        super().__init__(lock)
        self.lock, self.page, self.code = lock, page, 7


def rebuilt(error: Exception) -> BaseException:
    def f() -> None:
        raise error

    type_name, message, _, pickled = failure(run(f))
    assert type_name == f"{__name__}.{type(error).__name__}"
    assert message == str(error)
    made = pickle.loads(pickled)
    assert type(made) is type(error)
    assert str(made) == str(error)
    return made  # type: ignore[no-any-return]


def test_an_exception_is_rebuilt_whatever_its_init_takes() -> None:
    assert rebuilt(PickyError(1, 2)).args == ("picky",)
    assert rebuilt(StickyError("s")).args == ("s",)


def test_what_of_an_exception_cannot_travel_arrives_as_text() -> None:
    lock = threading.Lock()
    made: Any = rebuilt(HeavyError(lock, b"x" * 100_000))
    assert (made.code, made.lock, len(made.page)) == (7, repr(lock), 1000)
    assert made.__notes__[0].endswith("sent as text: args[0] (lock), lock (lock), page (bytes)")


def test_an_exception_keeps_its_cause_and_its_notes() -> None:
    error = PickyError(1, 2)
    error.__cause__ = OSError(2, "gone", "x.csv")
    error.__dict__["__notes__"] = ["look at x"]
    made: Any = rebuilt(error)
    assert made.__notes__ == ["look at x"]
    assert (type(made.__cause__), made.__cause__.filename) == (FileNotFoundError, "x.csv")


@needs_groups
def test_a_group_is_rebuilt_whatever_the_init_of_its_members_takes() -> None:
    group = ExceptionGroup("bad", [KeywordError(code=3), ValueError("x" * 50)] * 9)  # noqa: F821
    group.exceptions[1].__cause__ = OSError(2, "gone")
    made = pickle.loads(dumps_result(group))
    assert (type(made), made.message, len(made.exceptions)) == (type(group), "bad", 18)
    assert (type(made.exceptions[0]), made.exceptions[0].code) == (KeywordError, 3)
    assert type(made.exceptions[1].__cause__) is FileNotFoundError


def test_an_exception_without_text_still_travels() -> None:
    def f() -> None:
        raise MuteError

    type_name, message, traceback, _ = failure(run(f))
    assert type_name == f"{__name__}.MuteError"
    assert "its __str__ raised RuntimeError" in message
    assert "in f" in traceback


def test_long_texts_are_cut_to_their_bounds_and_stay_valid() -> None:
    def f(depth: int) -> None:
        if depth:
            f(depth - 1)
        raise ValueError("ü" * 200_000 + "\ud800")

    _, message, traceback, pickled = failure(run(f, 2))
    assert len(message.encode()) <= failures.MAX_MESSAGE_BYTES
    assert len(traceback.encode()) <= failures.MAX_TRACEBACK_BYTES
    assert "bytes cut" in message
    assert message.startswith("ü")
    assert traceback.startswith("Traceback")
    assert pickled == b"", "over the payload limit"


def test_no_pickled_exception_where_pickle_is_refused(monkeypatch: pytest.MonkeyPatch) -> None:
    configure(monkeypatch, pickle_allowed=False)
    type_name, _, _, data = failure(run(lambda: 1 / 0))
    assert data[:1] == exceptions.DATA
    made = exceptions.from_data(type_name, data)
    assert (type(made), str(made)) == (ZeroDivisionError, "division by zero")


def as_data(error: Exception) -> Any:
    """The exception as it arrives where pickle is refused."""
    body = exceptions.as_data(error)
    assert len(body) <= exceptions.MAX_DATA + 1
    return exceptions.from_data(f"{type(error).__module__}.{type(error).__qualname__}", body)


def chain(*errors: Exception) -> Exception:
    """The first one, caused by the second, and so on."""
    for error, cause in itertools.pairwise(errors):
        error.__cause__ = cause
    return errors[0]


def test_causes_arrive_without_pickle() -> None:
    gone = type("GoneError", (Exception,), {"__module__": "only.there"})
    made = as_data(chain(ValueError("no prices"), OSError(2, "gone", "x.csv"), gone("off")))
    first, second, third = exceptions.causes(made)
    assert (type(first), str(first)) == (ValueError, "no prices")
    assert (type(second), str(second)) == (FileNotFoundError, "[Errno 2] gone: 'x.csv'")
    assert isinstance(third, RemoteTaskError)
    assert str(third) == "only.there.GoneError: off"


@needs_groups
def test_groups_arrive_without_pickle() -> None:
    inner = ExceptionGroup("inner", [chain(KeyError("k"), OSError("disk"))])  # noqa: F821
    made = as_data(ExceptionGroup("outer", [ValueError("name"), inner]))  # noqa: F821
    assert str(made) == "outer (2 sub-exceptions)"
    assert [repr(x) for x in made.subgroup(ValueError).exceptions] == ["ValueError('name')"]
    key = made.exceptions[1].exceptions[0]
    assert (repr(key), repr(key.__cause__)) == ("KeyError('k')", "OSError('disk')")


def test_causes_that_are_too_many_too_large_or_too_deep_cost_no_exception() -> None:
    many = as_data(chain(*(ValueError(f"{i}" * 20) for i in range(5000))))
    assert 100 < len(exceptions.causes(many)) < 5000
    large = as_data(chain(ValueError("x" * 20_000), ValueError("y" * 20_000)))
    assert (large.args, large.__cause__) == (("x" * 20_000,), None)
    nested: list[Any] = []
    for _ in range(70):
        nested = [nested]
        made = as_data(chain(ValueError("top"), KeyError(nested)))
        assert (type(made), type(made.__cause__)) == (ValueError, KeyError)


@needs_groups
def test_a_group_that_is_too_large_without_pickle_arrives_as_text() -> None:
    group = ExceptionGroup("all", [ValueError(f"{i}" * 50) for i in range(1000)])  # noqa: F821
    with pytest.raises(TypeError):
        as_data(group)
    assert type(as_data(chain(ValueError("top"), group)).__cause__) is RemoteTaskError


def test_an_exception_that_was_stored_without_causes_is_read() -> None:
    earlier = exceptions.DATA + _core.safe_dumps([["no prices"], {"code": 7}], "", 1000)
    read: Any = exceptions.from_data("builtins.ValueError", earlier)
    assert (read.args, read.code, read.__cause__) == (("no prices",), 7, None)


def test_what_a_task_prints_is_seen_at_once(capfd: pytest.CaptureFixture[str]) -> None:
    run(print, "hello")
    assert capfd.readouterr().out == "hello\n"


# --- the process ---------------------------------------------------------------------------------


def test_the_path_begins_with_that_of_the_node_in_its_order(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(sys, "path", ["/b", "/z"])
    startup.extend_path(os.pathsep.join(["/a", "/b", "", "/c", "/a"]))
    assert sys.path == ["/a", "/b", "/c", "/z"]


def spawn(stdin: Any) -> subprocess.Popen[str]:
    package = Path(execution.__file__).parents[2]
    env = {**os.environ, "PYTHONPATH": str(package)}
    return subprocess.Popen(
        [sys.executable, "-m", "hustings._runner"],
        stdin=stdin,
        stderr=subprocess.PIPE,
        text=True,
        env=env,
        start_new_session=True,
    )


def test_a_runner_started_by_hand_says_so() -> None:
    with spawn(subprocess.DEVNULL) as process:
        assert "started by a node" in process.communicate(timeout=60)[1]
    assert process.returncode == 1


@pytest.mark.skipif(not IS_LINUX, reason="platform: a runner watches only its node's process")
def test_a_runner_ends_when_its_node_hangs_up_even_in_an_endless_loop() -> None:
    def sized(data: bytes) -> bytes:
        return bytes([len(data)]) + data

    def frame(data: bytes) -> bytes:
        return struct.pack("<I", len(data)) + data

    ours, theirs = socket.socketpair()
    ours.settimeout(60)
    with spawn(theirs) as process:
        theirs.close()
        assert ours.recv(64), "the runner is ready"
        key = bytes(1)
        source = b"builtins:exec"
        load = b"\x03" + key + sized(b"spin") + b"\x00" + sized(source)
        arguments = json.dumps({"args": ["while True: pass"]}).encode()
        # An Assignment of proto/: its task has an id and CODEC_JSON.
        task = b"\x0a\x10" + bytes(range(16)) + b"\x20\x01"
        run = b"\x01" + key + sized(b"\x0a" + bytes([len(task)]) + task)
        no_gpus = sized(b"")
        ours.sendall(frame(load) + frame(b"\x04" + run + sized(arguments) + no_gpus))
        # An idle runner uses no processor time.
        ticks = Path(f"/proc/{process.pid}/stat")
        start = cpu_ticks(ticks)
        deadline = time.monotonic() + 60
        while cpu_ticks(ticks) < start + 10:
            assert time.monotonic() < deadline, "the task never ran"
        process.send_signal(signal.SIGINT)
        assert process.poll() is None, "Ctrl-C is the node's business"
        ours.close()
        process.communicate(timeout=60)
    assert process.returncode == -signal.SIGKILL


def cpu_ticks(stat: Path) -> int:
    fields = stat.read_text().rsplit(") ", 1)[1].split()
    return int(fields[11]) + int(fields[12])


def test_a_generator_is_refused_with_what_to_do() -> None:
    def numbers() -> Iterator[int]:
        yield 1

    name, message, *_ = failure(run(numbers))
    assert name == "builtins.TypeError"
    assert "numbers yields" in message
    assert "return a list" in message
