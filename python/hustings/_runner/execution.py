"""The life cycle of an attempt in any host. After ``loading``: decode, call, finish.

Its answer is ``Returned``, ``Raised`` or ``Suspended``. The hosts differ in how they interrupt an
attempt, and each calls the application's hooks (``_base/around.py``).
"""

from __future__ import annotations

import functools
import importlib
import pickle
import sys
import time
from collections.abc import Callable
from types import (
    AsyncGeneratorType,
    GeneratorType,
)
from typing import Any, cast

from .. import _core
from .._base.attempt import Attempt
from .._base.imports import asyncio
from .._inspect import names
from .._inspect.names import NUMBERS, WORKFLOW_MARK
from .._platform.allocator import reuse_large_blocks
from .._serialization import attempts, edits, future_arguments, typed
from .._serialization.portable import PortableFunction, load
from ..errors import CancelledError, StreamUnreadError, TaskTimeoutError
from . import failures, gpus, preemption
from .answers import Answer, Returned
from .limits import here, payload_limit, require_pickle
from .marks import marks_of

Decoded = tuple[Any, Any, dict[str, Any]]
"""A function with its arguments."""

_CHILDREN_TIMEOUT_S = 366 * 86_400.0
"""A cluster without a leader is no error of the task, so its children are waited for."""
_EXECUTOR_INITIALIZER = "\0initializer"
"""``initializers.ARGUMENT``; that module is not imported, so that runners start quickly."""
cluster: Any = None
"""The cluster that tasks of this process submit to, once ``nested`` has connected to it."""


def decode(fn: Any, payload: Any, attempt: Attempt, prepares: bool = True) -> Decoded:
    """Return the call of an attempt, with the values of the tasks that it waited for.
    ``prepares``: run the initializer that comes with it."""
    if isinstance(fn, PortableFunction):
        attempt.packages = fn.packages
        fn = fn.enter(attempt.shared)
    if type(payload) is not bytes and attempt.thread_slot is None:
        reuse_large_blocks()
    codec, is_typed = attempt.codec, False
    if codec == "pickle":
        require_pickle("arguments")
        args, kwargs = load(payload, attempt.shared)
    elif codec == "safe":
        attempt.function = fn
        (args, kwargs), is_typed = typed.loads(payload)
    else:
        args, kwargs = attempts.decode_json_arguments(codec, payload)
    if inputs := attempt.inputs:
        values = []
        for at, name, kind, body in inputs:
            value, has_types = (
                typed.loads(body) if kind == "safe" else (decode_value(kind, body), False)
            )
            values.append((at, name, value))
            is_typed |= has_types
        args, kwargs = future_arguments.put_values((tuple(args), kwargs), values)
    if kwargs and _EXECUTOR_INITIALIZER in kwargs:
        from .preparation import prepare_for

        initializer = kwargs.pop(_EXECUTOR_INITIALIZER)
        if prepares:
            prepare_for(initializer)
    try:
        args, kwargs = typed.build_arguments(fn, args, kwargs) if is_typed else (args, kwargs)
    except Exception as error:
        if not attempt.is_workflow and type(getattr(fn, WORKFLOW_MARK, None)) is not str:
            raise
        attempt.unbuilt = error  # a workflow that has begun waits for fitting code
        args, kwargs = (), {}
    if attempt.keyed_modules is not None and prepares:
        from . import recording

        recording.begin(attempt, fn, args, kwargs)
    if attempt.is_workflow or hasattr(fn, WORKFLOW_MARK):
        fn = _as_workflow(fn, payload, attempt)
    return fn, args, kwargs


def decode_arguments(fn: Any, payload: Any, attempt: Attempt) -> tuple[Any, dict[str, Any]]:
    """Return new copies of the arguments."""
    return decode(fn, payload, attempt, prepares=False)[1:]


def call(decoded: Decoded, attempt: Attempt) -> Any:
    """Call the function. Its host runs a coroutine or a generator that this returns."""
    if attempt.has_rate and attempt.host is not None:
        attempt.host.started(attempt.fencing_token)
    fn, args, kwargs = decoded
    return fn(*args, **kwargs)


def finish(attempt: Attempt, run: Callable[[], Any]) -> Answer:
    """Return the answer for the value of ``run``. Raises its exception, unless the journal makes
    something else of it."""
    try:
        try:
            value = run()
        finally:
            for slot in list(attempt.freed_slots) if attempt.freed_slots else ():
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
    if attempt.call is not None or attempt.children is not None:
        finish_children(attempt)
    # The cancelled task has its outcome already.
    value, marks = None if attempt.cleanup_of else value, 0
    thread, reads = names.here, b""
    if attempt.read is not None:
        reads = attempt.read.finish(attempt.name, attempt.keyed_files)
    if gpus.is_watching:
        thread.warnings += tuple(gpus.warnings_after(attempt))
    edited = edits.newly_imported() if edits.since and attempt.codec == "pickle" else {}
    verification = thread.verification
    if attempt.packages is not None or edited or thread.warnings or verification is not None:
        from . import differences

        value = differences.with_warnings(value, attempt, edited)
    if attempt.timeout_s or attempt.keyed_modules is not None or attempt.marks:
        marks = marks_of(attempt, has_other_state=verification is not None and verification.differs)
    return _answer_of(attempt, value, marks, reads)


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
            body = attempts.pickle_result(value, payload_limit())
        elif codec == "safe":
            body = typed.dumps_result(value, "result", payload_limit(), attempt)
        else:
            body = attempts.encode_result(codec, value, payload_limit(), "result")
        return tuple.__new__(Returned, (body, marks, reads))  # its constructor is Python code
    except TaskTimeoutError:
        raise
    except Exception as exc:
        return failures.describe(exc, is_final=True)


def finish_children(attempt: Attempt) -> None:
    """Waits until the tasks that an attempt submitted are accepted, if there are any."""
    if attempt.call is not None:
        attempt.call.children.flush()
    elif attempt.children is not None:
        own = cluster if here.thread_slot is None else here.cluster
        # In a node's process, the threads that the attempt has started have their own.
        for submitted_to in {own, *(attempt.clusters or ())}:
            if submitted_to is not None and submitted_to._open:
                _flush_children(submitted_to)


def _flush_children(submitted_to: Any) -> None:
    # An executor with `max_workers` sends its last calls when earlier ones have ended.
    executors = sys.modules.get("hustings.executor")
    while executors is not None and executors.unsent(submitted_to):
        _core.call_paused(functools.partial(time.sleep, 0.02))
    submitted_to.flush(_CHILDREN_TIMEOUT_S)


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
        return typed.dumps(value, what, payload_limit(), expected)
    if codec not in ("safe", "json"):
        require_pickle(what)
    return attempts.encode_result(codec, value, payload_limit(), what)
