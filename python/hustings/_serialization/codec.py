"""Encodes arguments in each codec, and decodes outcomes to values and exceptions."""

from __future__ import annotations

import contextlib
import functools
import json
import math
import pickle
import sys
from collections.abc import Callable, Mapping
from concurrent import futures
from types import FunctionType, MethodType
from typing import Any

from .. import _core
from .._base.stored_names import pin_module
from .._base.tracebacks import with_source
from .._inspect.names import CLOUDPICKLE, REGISTRY, SCALARS, here
from .._platform import HAS_PROCESSES
from .._platform.references import explain_foreign_path, mentions_os
from ..errors import (
    CancelledError,
    CodecRefusedError,
    ConfigError,
    HustingsError,
    InvalidTaskIdError,
    NotSerializableError,
    PayloadTooLargeError,
    QueueFullError,
    RemoteTaskError,
    RemoteTraceback,
    StepError,
    StoppedError,
    StreamDivergedError,
    StreamUnreadError,
    TaskIdConflictError,
    TaskLostError,
    TaskMemoryError,
    TaskNotFoundError,
    TaskNotRegisteredError,
    TaskTimeoutError,
)
from . import arrow_slices, exceptions, mapped_pickle, typed

CODECS = ("safe", "json", "pickle")
MAX_SAFE = (1 << 32) - 1
"""Maximum size of arguments in bytes, regardless of the cluster's limits."""
_MAX_DEPTH = 64
"""Nesting that JSON payloads may have; the same bound as on the wire."""

_GENERATORS = (b"\x06Random", b"__randomstate_ctor")
"""In the pickle of a random generator, which may be that of the process."""
_GENERATOR_BYTES = 2_000
"""The state of such a generator is larger."""
_SENTINEL = b"\x8c\x06object\x94\x93"
"""What a pickle has for something like ``MISSING = object()``."""
_NO_NAMES: Mapping[str, None] = {}

NOTED_LINES = 10
"""Lines of a task's output in the note of its exception."""

_PICKLE_REMEDY = (
    "pass data instead (a path instead of an open file, an address instead of a connection), "
    "or open it inside the task"
)
_CODE_REMEDY = (
    "a function takes along what it refers to: create locks, files and connections inside of it, "
    "or put what starts the script below `if __name__ == '__main__':`, so that nodes can import it"
)
_FUTURE_REMEDY = (
    "a task gets the value of a future that is an argument, or in a list, tuple or dict among "
    "them; pass it in that way, or use its result()"
)
_JSON_REMEDY = (
    "JSON carries None, bool, int, finite float, str, list and dict with str keys; "
    "convert it, or use codec='safe', or allow pickle on both sides (allow_pickle=True, "
    "hustings node --allow-pickle)"
)


def encode_call(codec: str, args: tuple[Any, ...], kwargs: dict[str, Any], fn: Any = None) -> bytes:
    """The payload of one call. Raises ``NotSerializableError`` with the path of what cannot
    travel."""
    if codec == "pickle":
        return encode_pickle(args, kwargs)[0]
    if codec == "safe":
        return typed.dumps_call(fn, args, kwargs, MAX_SAFE)
    return _encode_json(args, kwargs)


def encode_pickle(
    args: tuple[Any, ...],
    kwargs: dict[str, Any],
    carried: tuple[str, Any] | None = None,
    share: Callable[[pickle.PickleBuffer], bool] | None = None,
    reset: Callable[[], None] | None = None,
) -> tuple[bytes, Mapping[str, None]]:
    """The payload of one call, and the names of the script that it refers to. ``carried``: how
    errors call what comes first among the arguments, and what that belongs to. ``share``: as the
    ``buffer_callback`` of pickle. ``reset``: called if pickling starts over, to drop the buffers
    that ``share`` has received."""
    try:
        if here.reduce is not None:
            raise LookupError("only our own pickler calls it")
        callback = arrow_slices.refusing(share) if arrow_slices.MODULE in sys.modules else share
        body = pickle.dumps((args, kwargs), 5, buffer_callback=callback)
    except Exception:
        pass
    else:
        if (not kwargs and SCALARS.issuperset(map(type, args))) or is_plain_pickle(body):
            return body, _NO_NAMES
    from .pickling import ValuePickler, dumps

    if reset is not None:
        reset()
    try:
        return dumps((args, kwargs), share, ValuePickler)
    except MemoryError:
        raise
    except Exception as error:
        if carried is not None and not _picklable(carried[1]):
            raise NotSerializableError(explain(*carried, error)) from error
        parts = [(f"args[{i}]", a) for i, a in enumerate(args[carried is not None :])]
        parts += [(f"argument {k!r}", v) for k, v in kwargs.items()]
        text = explain("arguments", (args, kwargs), error, _PICKLE_REMEDY, parts)
        raise NotSerializableError(text) from error


def is_plain_pickle(body: bytes) -> bool:
    """Return True if a pickle by the standard pickler means the same in other processes."""
    if _core.mentions(body, b"__main__") or _core.mentions(body, _SENTINEL):
        return False
    if len(body) > _GENERATOR_BYTES and any(_core.mentions(body, x) for x in _GENERATORS):
        return False
    for module in getattr(sys.modules.get(CLOUDPICKLE), REGISTRY, ()):
        if _core.mentions(body, module.encode()):
            return False
    return HAS_PROCESSES or not mentions_os(body)


def explain(
    path: str,
    value: Any,
    error: Exception,
    remedy: str = _CODE_REMEDY,
    parts: list[tuple[str, Any]] | None = None,
) -> str:
    """Return a message that names the part of ``value`` that cannot be pickled, and a remedy."""
    path, culprit = _locate(path, value, parts)
    if isinstance(culprit, _core.Future):
        remedy = _FUTURE_REMEDY
    return f"{path} ({_class_of(culprit)}) cannot be pickled: {_one_line(error)}; {remedy}"


def _class_of(value: Any) -> str:
    return f"{type(value).__module__}.{type(value).__qualname__}"


def _locate(path: str, value: Any, parts: list[tuple[str, Any]] | None = None) -> tuple[str, Any]:
    """The innermost part that pickling fails on, e.g. ``args[1]['lock']``."""
    parts = _parts_of(path, value) if parts is None else parts
    for _ in range(_MAX_DEPTH):
        culprit = next(((p, v) for p, v in parts if not _picklable(v)), None)
        if culprit is None:
            return path, value
        path, value = culprit
        parts = _parts_of(path, value)
    return path, value


def _parts_of(path: str, value: Any) -> list[tuple[str, Any]]:
    if isinstance(value, FunctionType):
        return _parts_of_function(path, value)
    if isinstance(value, MethodType):
        return [(f"{path}.__self__", value.__self__), (path, value.__func__)]
    if isinstance(value, functools.partial):
        parts = [(f"{path}.func", value.func)]
        parts += [(f"{path}.args[{i}]", a) for i, a in enumerate(value.args)]
        return parts + [(f"{path}.keywords[{k!r}]", v) for k, v in value.keywords.items()]
    if isinstance(value, Mapping):
        return [(f"{path}[{k!r}]", v) for k, v in value.items()]
    if isinstance(value, (list, tuple, set, frozenset)):
        return [(f"{path}[{i}]", v) for i, v in enumerate(value)]
    try:
        attributes = getattr(value, "__dict__", None)
    except Exception:  # a proxy without its object, such as Flask's current_app
        return []
    if isinstance(attributes, dict) and not isinstance(value, type):
        return [(f"{path}.{k}", v) for k, v in attributes.items()]
    return []


def _parts_of_function(path: str, fn: FunctionType) -> list[tuple[str, Any]]:
    """Return a function's closure variables, globals, defaults and attributes."""
    from .._inspect.code import cell_value, scan

    cells = zip(fn.__code__.co_freevars, fn.__closure__ or (), strict=False)
    parts = [(f"{path}: its variable {n!r}", cell_value(c)) for n, c in cells]
    found = [n for n in scan(fn.__code__).globals if n in fn.__globals__]
    parts += [(f"{path}: the global {n!r}", fn.__globals__[n]) for n in found]
    parts += [(f"{path}: default {i}", d) for i, d in enumerate(fn.__defaults__ or ())]
    parts += [(f"{path}: default of {k!r}", d) for k, d in (fn.__kwdefaults__ or {}).items()]
    return parts + [(f"{path}.{k}", v) for k, v in vars(fn).items()]


def _picklable(value: Any) -> bool:
    from .pickling import dumps

    try:
        dumps(value)
    except Exception:
        return False
    return True


def _encode_json(args: tuple[Any, ...], kwargs: dict[str, Any]) -> bytes:
    for i, value in enumerate(args):
        _check_json(value, f"args[{i}]", 0)
    for key, value in kwargs.items():
        _check_json(value, f"argument {key!r}", 0)
    call = {"args": list(args), "kwargs": kwargs}
    try:
        text = json.dumps(call, ensure_ascii=False, allow_nan=False, separators=(",", ":"))
        return text.encode()
    except UnicodeEncodeError as error:
        raise NotSerializableError(
            f"arguments: a string holds a lone surrogate: {error}"
        ) from error


def _check_json(value: Any, path: str, depth: int) -> None:
    kind = type(value)
    if value is None or issubclass(kind, (str, int)):
        return
    if issubclass(kind, float):
        if not math.isfinite(value):
            raise NotSerializableError(
                f"{path} is {value}: JSON has no such number; {_JSON_REMEDY}"
            )
        return
    if depth >= _MAX_DEPTH:
        raise NotSerializableError(f"{path}: nested deeper than {_MAX_DEPTH}; flatten it")
    if issubclass(kind, list):
        for i, item in enumerate(value):
            _check_json(item, f"{path}[{i}]", depth + 1)
        return
    if issubclass(kind, dict):
        for key, item in value.items():
            if not isinstance(key, str):
                raise NotSerializableError(
                    f"{path} has the key {key!r} ({type(key).__name__}); {_JSON_REMEDY}"
                )
            _check_json(item, f"{path}[{key!r}]", depth + 1)
        return
    raise NotSerializableError(
        f"{path} ({_class_of(value)}) would not survive JSON; {_JSON_REMEDY}"
    )


def encode_value(codec: str, value: Any, what: str) -> bytes:
    """A single value in the codec ``safe`` or ``pickle``, as a task's result is encoded."""
    if codec == "safe":
        return typed.dumps(value, what, MAX_SAFE)
    from .pickling import dumps_result

    return dumps_result(value)


def decode(codec: str, body: bytes) -> Any:
    """The value of an outcome. A large body that is not JSON comes as another kind of buffer."""
    if codec == "pickle":
        try:
            if type(body) is bytes:
                return pickle.loads(body)
            body, buffers = mapped_pickle.split(body)
            return pickle.loads(body, buffers=buffers)
        except NotImplementedError as error:
            explain_foreign_path(error)
            raise
    if codec == "safe":
        return typed.loads_result(body)
    if codec == "json":
        return json.loads(body)
    raise CodecRefusedError(f"codec {codec!r} is unknown here; run the same version everywhere")


note_failure: Callable[[str, BaseException], None] | None = None
"""Set by ``_runner.hooks``: tells the running task's journal of a failure that the task reads."""


own_cancellation: Callable[[], BaseException | None] | None = None
"""Set by ``_runner.hooks``: returns the cancellation of the running task, if that is due."""


def cancellation() -> BaseException:
    """The exception of ``result()`` of a cancelled future. A task that was cancelled with its child
    gets its own, which ``except Exception`` does not catch."""
    return (own_cancellation and own_cancellation()) or futures.CancelledError()


def rebuild(failure: dict[str, Any]) -> BaseException:
    """The exception a future raises for an outcome without a value, or for a refusal.

    Where the task printed or logged something, its last lines are a note of the exception.
    """
    error = _rebuild(failure)
    if note_failure is not None and "task_id" in failure:
        note_failure(failure["task_id"], error)
    output, stack = str(failure.get("output") or ""), str(failure.get("stack") or "")
    if stack and error.__cause__ is None:
        error.__cause__, output = RemoteTraceback(with_source(stack)), output.removesuffix(stack)
    last = output.rstrip().splitlines()[-NOTED_LINES:]
    if last and hasattr(error, "add_note"):  # Python 3.11
        error.add_note("\n".join(["the task said last:", *(f"  {line[:200]}" for line in last)]))
    return error


def _rebuild(failure: dict[str, Any]) -> BaseException:
    kind = failure.get("kind")
    message = str(failure.get("message") or "")
    if kind == "failure":
        return _rebuild_raised(failure, message)
    if kind == "lost":
        attempts = int(failure.get("attempts") or 0)
        text = f"task {failure.get('task_id')} was lost after {attempts} attempts: {message}"
        return TaskLostError(text, attempts)
    if kind == "timeout":
        return TaskTimeoutError(message or f"task {failure.get('task_id')} ran out of time")
    if kind == "cancelled":
        return CancelledError(message) if message else CancelledError()
    return _rebuild_refusal(failure, message)


def _rebuild_raised(failure: dict[str, Any], message: str) -> BaseException:
    type_name = str(failure.get("type_name") or "Exception")
    text = with_source(str(failure.get("traceback") or ""))
    raised: BaseException | None = None
    body = bytes(failure.get("pickled") or b"")
    if body:
        # Its class may be missing or different here: then the words must do.
        with contextlib.suppress(Exception):
            is_data = body.startswith(exceptions.DATA)
            found = exceptions.from_data(type_name, body) if is_data else pickle.loads(body)
            raised = found if isinstance(found, BaseException) else None
    if raised is not None and exceptions.FIELDS in vars(raised):
        from .plain_errors import restore_text

        restore_text(raised)
    if raised is None and (known := _OUR_OWN.get(type_name)):
        raised = known(message)
    if raised is None:
        raised = RemoteTaskError(type_name, message, text)
        if exceptions.is_marked_as_named(body):
            vars(raised)["_had_name"] = True
    if text:
        node = failure.get("node")
        where = f"on node {node}, task {failure.get('task_id')}\n" if node else ""
        exceptions.causes(raised)[-1].__cause__ = RemoteTraceback(where + text)
    return raised


_OUR_OWN: dict[str, type[HustingsError]] = {
    f"{known.__module__}.{known.__name__}": known
    for known in (
        PayloadTooLargeError,
        StepError,
        StreamDivergedError,
        StreamUnreadError,
        TaskLostError,
        TaskMemoryError,
        TaskTimeoutError,
    )
}
"""What hustings itself raises in a task; it is rebuilt without pickle."""

_REFUSALS: dict[str, type[HustingsError]] = {
    "invalid": ConfigError,
    "id_conflict": TaskIdConflictError,
    "invalid_id": InvalidTaskIdError,
    "unknown_function": TaskNotRegisteredError,
    "payload_too_large": PayloadTooLargeError,
    "codec": CodecRefusedError,
    "unknown_input": TaskNotFoundError,
    "missing_blob": TaskLostError,
    "stopping": StoppedError,
}


def _rebuild_refusal(failure: dict[str, Any], message: str) -> BaseException:
    refusal = str(failure.get("refusal") or "").lower().removeprefix("refusal_")
    if refusal == "queue_full":
        return QueueFullError(message, float(failure.get("retry_after_s") or 0.0))
    return _REFUSALS.get(refusal, HustingsError)(message or f"the task was refused: {refusal}")


def _one_line(error: BaseException) -> str:
    try:
        text = " ".join(str(error).split())
    except Exception:
        text = ""
    return f"{type(error).__name__}: {text[:300]}" if text else type(error).__name__


pin_module(__name__, "hustings.codec")
