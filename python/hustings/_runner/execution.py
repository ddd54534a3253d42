"""The life cycle of an attempt in any host. After ``loading``: decode, call, finish.

Its answer is ``Returned``, ``Raised`` or ``Suspended``. The hosts differ in how they interrupt an
attempt, and each calls the application's hooks (``_base/around.py``).
"""

from __future__ import annotations

import functools
import importlib
import pickle
import sys
from collections.abc import Callable
from types import AsyncGeneratorType, CoroutineType, FunctionType, GeneratorType
from typing import Any, cast

from .. import _core
from .._base import around
from .._base.attempt import Attempt
from .._base.imports import asyncio
from .._inspect import names
from .._inspect.names import NUMBERS, WORKFLOW_MARK
from .._inspect.parameters import is_chunk, parameters_of, rebind
from .._platform.allocator import reuse_large_blocks
from .._serialization import attempts, edits, future_arguments, typed
from .._serialization.portable import PortableFunction, load
from .._serialization.unpickling import call_carried
from ..errors import CancelledError, StreamUnreadError, TaskTimeoutError
from . import alarm, coroutine, failures, gpus, preemption
from .answers import Answer, Returned
from .marks import marks_of
from .running import here, require_pickle

Decoded = tuple[Any, Any, dict[str, Any]]
"""A function with its arguments."""

_EXECUTOR_INITIALIZER = "\0initializer"
"""``initializers.ARGUMENT``; that module is not imported, so that runners start quickly."""
_MAX_FITTING = 1024
_fitting: dict[tuple[int, str], FunctionType] = {}
"""Functions by their ``id`` and their parameters, so that most calls need no further look."""


def decode(fn: Any, payload: Any, attempt: Attempt, prepares: bool = True) -> Decoded:
    """Return the call of an attempt, with the values of the tasks that it waited for.
    ``prepares``: run the initializer that comes with it."""
    if isinstance(fn, PortableFunction):
        attempt.packages = fn.packages
        fn = fn.enter(attempt.shared)
    if type(payload) is not bytes and attempt.host.owns_process:
        reuse_large_blocks()
    attempt.function, codec, is_typed = fn, attempt.codec, False
    if codec == "pickle":
        require_pickle("arguments")
    try:
        if codec == "pickle":
            args, kwargs = load(payload, attempt.shared)
        elif codec == "safe":
            (args, kwargs), is_typed = typed.loads(payload)
        else:
            args, kwargs = attempts.decode_json_arguments(codec, payload)
        if attempt.inputs:
            args, kwargs, has_types = _with_inputs(args, kwargs, attempt)
            is_typed |= has_types
        initializer = kwargs.pop(_EXECUTOR_INITIALIZER, None) if kwargs else None
        if attempt.parameters and (id(fn), attempt.parameters) not in _fitting:
            args, kwargs = _by_names(fn, attempt.parameters, args, kwargs)
        if is_typed and initializer is None:
            args, kwargs = typed.build_arguments(fn, args, kwargs)
    except Exception as error:
        attempt.unbuilt = error
        if not attempt.is_workflow and type(getattr(fn, WORKFLOW_MARK, None)) is not str:
            raise
        args, kwargs, initializer = (), {}, None  # a workflow that has begun waits for fitting code
    if initializer is not None:
        from .preparation import prepare_for

        if prepares:
            prepare_for(initializer)
        args, kwargs = typed.build_arguments(fn, args, kwargs) if is_typed else (args, kwargs)
    if attempt.keyed_modules is not None and prepares:
        _recording().begin(attempt, fn, args, kwargs)
    if attempt.is_workflow or hasattr(fn, WORKFLOW_MARK):
        fn = _as_workflow(fn, payload, attempt)
    return fn, args, kwargs


@functools.cache
def _recording() -> Any:
    """Most runners never need it, and an import statement would cost each cached call."""
    return importlib.import_module(f"{__package__}.recording")


def _by_names(fn: Any, former: str, args: Any, kwargs: dict[str, Any]) -> tuple[Any, Any]:
    """Give each argument to the parameter that it was meant for. A chunk does that itself."""
    if fn is call_carried:
        if is_chunk(args[0]):
            return args, kwargs
        moved, kwargs = rebind(former, args[0], args[1:], kwargs)
        return (args[0], *moved), kwargs
    if type(fn) is FunctionType and parameters_of(fn) == former:
        if len(_fitting) >= _MAX_FITTING:
            _fitting.clear()
        _fitting[id(fn), former] = fn
    return rebind(former, fn, args, kwargs)


def _with_inputs(
    args: Any, kwargs: dict[str, Any], attempt: Attempt
) -> tuple[Any, dict[str, Any], bool]:
    """Put in the values of other tasks. Also return whether they have parts that must be built."""
    values, is_typed = [], False
    for at, name, kind, body in attempt.inputs:
        value, has_types = (
            typed.loads(body) if kind == "safe" else (decode_value(kind, body), False)
        )
        values.append((at, name, value))
        is_typed |= has_types
    return (*future_arguments.put_values((tuple(args), kwargs), values), is_typed)


def decode_arguments(fn: Any, payload: Any, attempt: Attempt) -> tuple[Any, dict[str, Any]]:
    """Return new copies of the arguments."""
    return decode(fn, payload, attempt, prepares=False)[1:]


def call(decoded: Decoded, attempt: Attempt) -> Any:
    """Call the function, and run a coroutine or a generator that it returns."""
    if attempt.has_rate:
        attempt.host.started(attempt.fencing_token)
    fn, args, kwargs = decoded
    if attempt.timeout_s:
        value = alarm.enforced(attempt).call(fn, *args, **kwargs)
    else:
        value = fn(*args, **kwargs)
    if type(value) in NUMBERS:
        return value
    if isinstance(value, CoroutineType):
        return value if attempt.host.awaits_coroutines else run_coroutine(attempt, value)
    if isinstance(value, (GeneratorType, AsyncGeneratorType)):
        return attempt.host.run_generator(attempt, fn, value)
    return value


def run_coroutine(attempt: Attempt, main: Any, *, is_standard: bool = False) -> Any:
    """Run the coroutine of an attempt inside of the async hooks; see ``coroutine.run``."""
    hooked = around.of_coroutine(attempt, main)
    return coroutine.run(hooked, attempt.host.seq, is_standard=is_standard)


def finish(attempt: Attempt, run: Callable[[], Any]) -> Answer:
    """Return the answer for the value of ``run``. Raises its exception, unless the journal makes
    something else of it."""
    try:
        try:
            value = run()
        finally:
            if attempt.children is not None:
                for slot in list(attempt.children.freed_slots):
                    slot.end()
    except BaseException as error:
        if attempt.journal is not None and (answer := attempt.journal.finish(error)):
            return cast("Answer", answer)
        if not (attempt.cleanup_of and is_cancellation(error)):
            raise
        value = None
    else:
        if attempt.journal is not None and (answer := attempt.journal.finish(None)):
            return cast("Answer", answer)
    if attempt.children is not None:
        attempt.host.flush(attempt.children)
    # The cancelled task has its outcome already.
    value, marks = None if attempt.cleanup_of else value, 0
    thread, reads = names.here, b""
    if attempt.cache is not None:
        reads = attempt.cache.finish(attempt.name, attempt.keyed_files, value)
    if gpus.is_watching:
        thread.warnings += tuple(gpus.warnings_after(attempt))
    edited = edits.newly_imported() if edits.since and attempt.codec == "pickle" else {}
    verification, returned = thread.verification, value
    if attempt.packages is not None or edited or thread.warnings or verification is not None:
        from . import differences

        value = differences.with_warnings(value, attempt, edited)
    if attempt.timeout_s or attempt.keyed_modules is not None:
        if attempt.timeout_s:  # a hook may have caught it
            alarm.enforced(attempt).check()
        marks = marks_of(attempt, has_other_state=verification is not None and verification.differs)
    answer = _answer_of(attempt, value, marks, reads)
    if attempt.is_child_of_workflow and type(answer) is Returned:
        from .other_code import complete_result

        return complete_result(answer, attempt, returned)
    return answer


def _as_workflow(fn: Any, payload: Any, attempt: Attempt) -> Any:
    """Return what calls a function under the rules of workflows."""
    if not attempt.is_workflow and type(getattr(fn, WORKFLOW_MARK)) is not str:
        return fn  # a proxy has every attribute
    # That package imports this module, and most runners never need it.
    call = importlib.import_module(f"{__package__}.workflow.attempt").call
    return functools.partial(call, fn, functools.partial(decode_arguments, fn, payload, attempt))


def is_cancellation(error: BaseException) -> bool:
    """Whether the exception says that a task was cancelled: this one, or one that it waited for."""
    return isinstance(error, (CancelledError, asyncio.CancelledError))


def _answer_of(attempt: Attempt, value: Any, marks: int, reads: bytes) -> Answer:
    """The answer of a function that has ended. It is not called again if its result cannot travel:
    its work is done, and the next result would be no better."""
    body: attempts.Body
    codec = attempt.codec
    try:
        if type(value) in NUMBERS and codec != "json":
            # The arguments were allowed in this codec too, and the native loop checks the size.
            if codec == "safe":
                body = _core.safe_dumps(value, "result", sys.maxsize)
            else:
                body = pickle.dumps(value, 5)
        elif type(value) in (GeneratorType, AsyncGeneratorType):
            raise StreamUnreadError(
                f"the function returned a generator, {value.__qualname__}, which is no result: "
                "return a list, or make the function yield and submit it by stream()"
            )
        elif codec == "pickle":
            require_pickle("result")
            body = attempts.pickle_result(value, here.host.payload_limit)
        elif codec == "safe":
            body = typed.dumps_result(value, "result", here.host.payload_limit, attempt)
        else:
            body = attempts.encode_result(codec, value, here.host.payload_limit, "result")
        return tuple.__new__(Returned, (body, marks, reads))  # its constructor is Python code
    except TaskTimeoutError:
        raise
    except Exception as exc:
        return failures.describe(exc, is_final=True)


def decode_value(codec: str, body: Any, expected: typed.Expected | None = None) -> Any:
    """Decode a stored value, if this node allows its codec."""
    if codec == "safe" and expected is not None:
        return typed.loads_as(body, expected)
    if codec == "pickle":
        require_pickle("an argument")
    return attempts.decode_value(codec, body)


def encode_result(
    codec: str, value: Any, what: str = "result", expected: typed.Expected | None = None
) -> bytes:
    """Encode a value, if this node allows its codec and its size."""
    preemption.check()
    if codec == "safe" and expected is not None:
        return typed.dumps(value, what, here.host.payload_limit, expected)
    if codec not in ("safe", "json"):
        require_pickle(what)
    return attempts.encode_result(codec, value, here.host.payload_limit, what)
