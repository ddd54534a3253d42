"""What a runner subprocess does in Python: load a task's function, call it, encode its result.

The loop around it is native (``run_runner``): it reads frames from the node and calls
``load_function`` and ``call``.
"""

from __future__ import annotations

import atexit
import base64
import contextlib
import functools
import gc
import importlib
import io
import logging
import os
import pickle
import signal
import sys
import threading
import time
import traceback
from collections.abc import Callable, Mapping
from types import (
    AsyncGeneratorType,
    CoroutineType,
    FunctionType,
    GeneratorType,
    TracebackType,
)
from typing import TYPE_CHECKING, Any, cast

from .. import _core
from .._base import tracing
from .._base.imports import asyncio
from .._base.seeds import ignoring_seeds
from .._platform.allocator import REUSED_BYTES as REUSED_BYTES
from .._platform.allocator import reuse_large_blocks as _reuse_large_blocks
from .._serialization import attempts, edits, future_arguments, names, typed
from .._serialization.names import NUMBERS, WORKFLOW_MARK, class_names, find, unwrap
from .._serialization.portable import PortableFunction, load
from .._serialization.unpickling import check_version
from ..errors import CancelledError, Retry, StreamUnreadError, TaskTimeoutError
from . import alarm, coroutine, gpus, messages, preemption, process
from .leftovers import garbage, scope, threads, variables
from .limits import here, payload_limit, pickle_allowed, require_pickle
from .marks import marks_of

if TYPE_CHECKING:
    from .shipped import Finder

MAX_MESSAGE_BYTES = 4 << 10
"""Most bytes of an exception's text that travel."""
MAX_TRACEBACK_BYTES = 64 << 10
"""Most bytes of a traceback that travel; its middle is cut out."""

GENERATOR_FLAGS = 0x20 | 0x200
"""Of the code of generators, ``def`` and ``async def``, as in :mod:`inspect`."""
NO_RETRY = -1
"""Told instead of the time until the next attempt."""
SUSPENDED = -2
"""The same, for a task that waits for its journal."""
_CHILDREN_TIMEOUT_S = 366 * 86_400.0
"""A cluster without a leader is no error of the task, so its children are waited for."""

Answer = tuple[bool, str, attempts.Body, str, str, str, tuple[str, ...], "int | None"]

info: dict[str, Any] | None = None
"""The attempt that runs in this process: ``task_id``, ``attempt``, ``fencing_token``, ``key``,
``codec``, ``timeout_s``, ``end_by``, ``traceparent``; or ``None``."""
cluster: Any = None
"""The cluster that tasks of this process submit to, once ``nested`` has connected to it."""
bundle: Any = None
"""The content of the bundle that this process uses. The tasks that it submits get it too."""
_shipped: Finder | None = None
_began_at = time.time()
_initializer = ""
"""The initializer of this process, as ``pack_initializer`` has written it."""
_EXECUTOR_INITIALIZER = "\0initializer"
"""``initializers.ARGUMENT``; that module is not imported, so that runners start quickly."""
started_at = 0.0
"""When it started, in seconds since 1970."""


# --- functions ------------------------------------------------------------------------------------


@functools.cache
def set_up() -> None:
    """Imports the modules that the node was given, once they succeed: they set an application up
    before its tasks are imported."""
    with ignoring_seeds():
        for module in filter(None, os.environ.get("HUSTINGS_TASKS", "").split(",")):
            importlib.import_module(module)
        if not _initializer:
            return
        function, arguments, buffers = pickle.loads(_read_initializer())
        called = find(function) if isinstance(function, str) else function.enter()
        args, kwargs = load(arguments, buffers)  # they may need what the function brought
    unwrap(called)(*args, **kwargs)


def _read_initializer() -> bytes:
    if not _initializer.startswith("file:"):
        return base64.b64decode(_initializer)
    with open(_initializer.removeprefix("file:"), "rb") as file:
        return file.read()


def load_function(name: str, reference: str | None, pickled: bytes | None) -> Callable[..., Any]:
    """The function called ``name``: imported by ``module:qualname``, or unpickled."""
    set_up()
    try:
        with ignoring_seeds() if messages.is_runner() else contextlib.nullcontext():
            return _load_function(name, reference, pickled)
    finally:
        process.keep()


def use_bundle(name: str, content: Any, client: int | None) -> None:
    """Prepare the bundle that all tasks of this process have for a task of this client."""
    global bundle, _shipped
    if _shipped is None:
        from . import shipped

        _shipped, has_dropped = shipped.install(name, content, client, _began_at)
        bundle = content
        if has_dropped:
            set_up.cache_clear()
    _shipped.enter(client)


def _load_function(name: str, reference: str | None, pickled: bytes | None) -> Callable[..., Any]:
    if reference is not None:
        found = _import_reference(name, reference)
    elif pickled is not None:
        # A node without pickle passes on only the functions that its own process registered.
        found = pickle.loads(pickled)
        if isinstance(found, PortableFunction) and found.version is not None:
            check_version(found.version)
    else:
        raise ValueError(f"function {name!r}: neither a reference nor a pickled body was given")
    if isinstance(found, PortableFunction):
        try:
            found.prepare()
            if found.script is None and found.target[0] == "import":
                _import_reference(name, found.target[1])
        except Exception as error:
            explain(error, found.packages)
            raise
    found = unwrap(found)
    if not callable(found):
        raise TypeError(f"function {name!r} is a {type(found).__name__}, which cannot be called")
    return found  # type: ignore[no-any-return]


def explain(error: BaseException, packages: Mapping[str, tuple[str, str]] | None) -> None:
    """Add to an exception how this node differs from a script that has these packages."""
    if names.here.warnings or names.here.verification is not None:
        from . import differences

        with contextlib.suppress(Exception):  # its class may refuse attributes
            differences.explain_state(error)
    if packages is not None:
        from . import differences

        with contextlib.suppress(Exception):  # its class may refuse attributes
            differences.explain(error, packages, _shipped)


def _import_reference(name: str, reference: str) -> Any:
    module_name, colon, qualname = reference.partition(":")
    if not (module_name and colon and qualname):
        raise ValueError(
            f"function {name!r}: reference {reference!r} is not of the form module:qualname"
        )
    if module_name == "__main__" or "<locals>" in qualname:
        raise ValueError(
            f"function {name!r}: {reference!r} cannot be imported by another process; move it to "
            "the top level of a module, or allow pickle"
        )
    found: Any = importlib.import_module(module_name)
    for part in qualname.split("."):
        try:
            found = getattr(found, part)
        except AttributeError:
            file = getattr(sys.modules[module_name], "__file__", None) or "it"
            raise AttributeError(
                f"function {name!r}: module {module_name!r} has no {qualname!r}; "
                f"is {file} the same version on every node?"
            ) from None
    return found


# --- one attempt ----------------------------------------------------------------------------------


def call(
    fn: Callable[..., Any],
    codec: str,
    payload: Any,
    attempt: dict[str, Any],
    outlet: Any = None,
) -> Answer:
    """Runs one attempt; never raises. What it yields goes through ``outlet``.

    Returns ``(True, codec, body, "", "", "", (), marks)``, or ``(False, codec, pickled exception,
    type name, message, traceback, its classes, milliseconds until the retry that it asks for)``. A
    ``Retry`` has no classes: no rule is about it. The last one is ``NO_RETRY`` if none can help.
    """
    global info, started_at
    own, is_unwanted = scope.Scope("concurrency" in attempt), False
    try:
        try:
            fn, args, kwargs = open_call(fn, codec, payload, attempt)
            info, started_at = attempt, time.time()
            token, timeout = attempt.get("fencing_token", 0), attempt.get("timeout_s")
            traceparent = attempt.get("traceparent")
            alarm.begin(attempt)
            messages.begin_attempt()
            if _shipped is not None:
                _shipped.copy.begin_attempt()
            if preemption.MARK:
                preemption.attempt = preemption.Attempt()
            run = functools.partial(_run, fn, args, kwargs, attempt, outlet, token)
            if timeout or traceparent:
                run = functools.partial(_run_within, timeout, tracing.within(traceparent, run))
            if "is_loading" in attempt:
                outlet.loaded()
            is_unwanted = "has_retries" in attempt
            answer = variables.for_attempt(own).run(conclude, attempt, codec, run)
            is_unwanted &= not answer[0] and answer[7] != SUSPENDED
            return answer
        finally:
            if own.threads and (is_unwanted or alarm.has_fired()) and not threads.end(own):
                logging.getLogger("hustings").warning(
                    "threads of the attempt go on, so its runner is replaced"
                )
                _core.NodeLine().spend(True)
            alarm.end()
            if preemption.MARK:
                preemption.check()
                preemption.attempt = None
            info = None
            _flush()
            process.restore()
    # SystemExit and KeyboardInterrupt end the attempt, not the runner.
    except BaseException as exc:
        return failure_of(attempt, codec, exc)
    finally:
        if _shipped is not None:
            _shipped.copy.end_attempt()
        garbage.collect_if_grown()


def open_call(fn: Any, codec: str, payload: Any, attempt: dict[str, Any]) -> tuple[Any, Any, Any]:
    """Return what a runner calls for an attempt, with its arguments."""
    if isinstance(fn, PortableFunction):
        if fn.packages is not None:
            attempt["packages"] = fn.packages
        fn = fn.enter(attempt.get("shared"))
    if type(payload) is not bytes:
        _reuse_large_blocks()
    args, kwargs = arguments_of(attempt, codec, payload, fn)
    if "is_workflow" in attempt or hasattr(fn, WORKFLOW_MARK):
        fn = as_workflow(fn, attempt)
    return fn, args, kwargs


def failure_of(attempt: dict[str, Any], codec: str, error: BaseException) -> Answer:
    """Return the answer of an attempt that has raised."""
    explain(error, attempt.get("packages"))
    return describe_failure(error, codec, is_child=bool(attempt.get("depth")))


def as_workflow(fn: Any, attempt: dict[str, Any]) -> Any:
    """Return what calls a function under the rules of workflows."""
    if "is_workflow" not in attempt and type(getattr(fn, WORKFLOW_MARK)) is not str:
        return fn  # a proxy has every attribute
    # That package imports this module, and most runners never need it.
    return functools.partial(importlib.import_module(f"{__package__}.workflow.attempt").call, fn)


def conclude(attempt: dict[str, Any], codec: str, run: Callable[[], Any]) -> Answer:
    """Runs the function of an attempt and returns its answer. Raises the function's exception,
    unless the journal makes something else of it."""
    try:
        try:
            value = run()
        finally:
            if "freed_slots" in attempt:
                for slot in list(attempt["freed_slots"]):
                    slot.end()
    except BaseException as error:
        if "journal" in attempt and (answer := attempt["journal"].finish(error)):
            return cast("Answer", answer)
        if not (attempt.get("cleanup_of") and is_cancellation(error)):
            raise
        value = None
    else:
        if "journal" in attempt and (answer := attempt["journal"].finish(None)):
            return cast("Answer", answer)
    if "call" in attempt or "children" in attempt:
        finish_children(attempt)
    # The cancelled task has its outcome already.
    value = None if attempt.get("cleanup_of") else value
    if "packages" in attempt:
        value = _with_warnings(attempt, codec, value)
    if gpus.is_watching and (texts := gpus.warnings_after(attempt)):
        from . import differences

        value = differences.with_warnings(value, texts, codec)
    if edits.since and codec == "pickle" and (edited := edits.newly_imported()):
        from . import differences

        value = differences.with_edits(value, edited)
    verification = names.here.verification
    if names.here.warnings or verification is not None:
        from . import differences

        value = differences.with_warnings(value, differences.other_state(), codec)
    if attempt.get("timeout_s") or "keyed_modules" in attempt or "marks" in attempt:
        differs = verification is not None and verification.differs
        return answer_of(attempt, codec, value, marks_of(attempt, has_other_state=differs) or None)
    return answer_of(attempt, codec, value)


def _with_warnings(attempt: dict[str, Any], codec: str, value: Any) -> Any:
    if isinstance(value, (GeneratorType, AsyncGeneratorType)):
        return value  # `answer_of` refuses it
    from . import differences

    texts = differences.other_versions(attempt["packages"])
    if "bundle" in attempt:
        texts = [*texts, *differences.other_sources(*attempt["bundle"])]
    return differences.with_warnings(value, texts, codec)


def is_cancellation(error: BaseException) -> bool:
    """Whether the exception says that a task was cancelled: this one, or one that it waited for."""
    return isinstance(error, (CancelledError, asyncio.CancelledError))


def answer_of(attempt: dict[str, Any], codec: str, value: Any, marks: int | None = None) -> Answer:
    """The answer of a function that has ended. It is not called again if its result cannot travel:
    its work is done, and the next result would be no better."""
    body: attempts.Body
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
        return True, codec, body, "", "", "", (), marks
    except TaskTimeoutError:
        raise
    except Exception as exc:
        return describe_failure(exc, codec, is_final=True)


def finish_children(attempt: dict[str, Any]) -> None:
    """Waits until the tasks that an attempt submitted are accepted, if there are any."""
    if "call" in attempt:
        attempt["call"].children.flush()
    elif "children" in attempt:
        own = cluster if here.seat is None else here.cluster
        # In a node's process, the threads that the attempt has started have their own.
        for submitted_to in {own, *attempt.get("clusters", ())}:
            if submitted_to is not None and submitted_to._open:
                _flush_children(submitted_to)


def _flush_children(submitted_to: Any) -> None:
    # An executor with `max_workers` sends its last calls when earlier ones have ended.
    executors = sys.modules.get("hustings.executor")
    while executors is not None and executors.unsent(submitted_to):
        _core.call_paused(functools.partial(time.sleep, 0.02))
    submitted_to.flush(_CHILDREN_TIMEOUT_S)


def _run_within(timeout: float | None, run: Callable[[], Any]) -> Any:
    if timeout and threading.current_thread() is threading.main_thread():
        return alarm.call_within(timeout, run)
    return run()


def _run(fn: Any, args: Any, kwargs: Any, attempt: dict[str, Any], outlet: Any, token: int) -> Any:
    if "has_rate" in attempt:
        _core.NodeLine().started(token)
    value = fn(*args, **kwargs)
    if type(value) in NUMBERS:
        return value
    if isinstance(value, CoroutineType):
        return coroutine.run(value)
    if isinstance(value, (GeneratorType, AsyncGeneratorType)):
        from . import generators

        yields = type(fn) is not FunctionType or fn.__code__.co_flags & GENERATOR_FLAGS
        if not yields and not generators.finds_reader(outlet, token):
            return value
        return generators.run(value, functools.partial(_encode_item, attempt), outlet, token)
    return value


def _flush() -> None:
    # What a task prints shall be seen even if its runner is killed later.
    for stream in (sys.stdout, sys.stderr):
        try:
            stream.flush()
        except Exception:  # a callback may have closed or replaced it
            continue


def arguments_of(
    attempt: dict[str, Any], codec: str, payload: Any, fn: Any
) -> tuple[Any, dict[str, Any]]:
    """The arguments of an attempt, with the values of the tasks that it waited for. Runs the
    initializer that comes with them."""
    is_typed = False
    if codec == "pickle":
        require_pickle("arguments")
        args, kwargs = load(payload, attempt.get("shared"))
    elif codec == "safe":
        attempt["function"] = fn
        (args, kwargs), is_typed = typed.loads(payload)
    else:
        args, kwargs = attempts.decode_json_arguments(codec, payload)
    if inputs := attempt.get("inputs"):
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

        prepare_for(kwargs.pop(_EXECUTOR_INITIALIZER))
    try:
        return typed.build_arguments(fn, args, kwargs) if is_typed else (args, kwargs)
    except Exception as error:
        if "is_workflow" not in attempt and type(getattr(fn, WORKFLOW_MARK, None)) is not str:
            raise
        attempt["unbuilt"] = error  # a workflow that has begun waits for fitting code
        return (), {}


def decode_value(codec: str, body: Any, expected: typed.Expected | None = None) -> Any:
    """Decode a stored value, if this node allows its codec."""
    if codec == "safe" and expected is not None:
        return typed.loads_as(body, expected)
    if codec == "pickle":
        require_pickle("an argument")
    return attempts.decode_value(codec, body)


# --- results --------------------------------------------------------------------------------------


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


def _encode_item(attempt: dict[str, Any], value: Any, what: str = "result") -> bytes:
    if attempt["codec"] != "safe":
        return encode_result(attempt["codec"], value, what)
    preemption.check()
    return typed.dumps_result(value, what, payload_limit(), attempt)


# --- failures -------------------------------------------------------------------------------------


def describe_failure(
    exc: BaseException, codec: str, is_final: bool = False, *, is_child: bool = False
) -> Answer:
    """An exception as it travels; whatever its own methods do, this returns. ``is_final``: no other
    attempt can help."""
    cls = type(exc)
    is_final = is_final or typed.is_misfit(exc)
    type_name = f"{cls.__module__}.{cls.__qualname__}"
    try:
        message = str(exc)
    except BaseException as inner:
        reason = type(inner).__name__
        message = f"({cls.__qualname__} cannot be shown: its __str__ raised {reason})"
    try:
        text = "".join(traceback.format_exception(cls, exc, _users_part(exc.__traceback__)))
    except BaseException:
        text = f"{type_name}: {message}"
    body = attempts.encode_exception(exc, payload_limit(), allow_pickle=pickle_allowed())
    # The text of an error of aiohttp, for example, is made from the objects that it holds.
    if (is_child or hasattr(cls.__str__, "__code__")) and not pickle_allowed():
        from .._serialization.plain_errors import add_fields

        body = add_fields(body, exc)
    return (
        False,
        codec,
        body,
        _clean(type_name),
        _cut(message, MAX_MESSAGE_BYTES),
        _cut(text, MAX_TRACEBACK_BYTES),
        () if isinstance(exc, Retry) else tuple(map(_clean, class_names(cls))),
        NO_RETRY if is_final else exc.in_ms if isinstance(exc, Retry) else None,
    )


def _users_part(tb: TracebackType | None) -> TracebackType | None:
    """``tb`` without the frames between the runner's loop and the user's function."""
    folder = os.path.dirname(__file__)
    ours = (
        __file__,
        importlib.__file__,
        os.path.join(folder, "generators.py"),
        os.path.join(folder, "threads.py"),
        os.path.join(folder, "workflow", "attempt.py"),
        os.path.join(folder, "workflow", "loop.py"),
        os.path.join(folder, "workflow", "steps.py"),
        os.path.join(folder, "shared", "call.py"),
        attempts.__file__,
        tracing.__file__,
        alarm.__file__,
        coroutine.__file__,
        getattr(sys.modules.get("asyncio.base_events"), "__file__", None),
    )
    while tb is not None and tb.tb_frame.f_code.co_filename in ours:
        tb = tb.tb_next
    return tb


def _clean(text: str) -> str:
    return text.encode("utf-8", "backslashreplace").decode()


def _cut(text: str, limit: int) -> str:
    """At most ``limit`` bytes of ``text``: its beginning and its end, which say most."""
    data = text.encode("utf-8", "backslashreplace")
    if len(data) <= limit:
        return data.decode()
    mark = f"\n... {len(data) - limit} bytes cut ...\n".encode()
    head = limit // 4
    tail = limit - head - len(mark) - 16
    return (data[:head] + mark + data[-tail:]).decode("utf-8", "ignore")


# --- the process ----------------------------------------------------------------------------------


def extend_path(joined: str) -> None:
    """Puts the entries of ``joined`` before all others of ``sys.path``, in their order."""
    sys.path[:] = dict.fromkeys([*filter(None, joined.split(os.pathsep)), *sys.path])


def _flush_files() -> None:
    """Flushes the files that tasks left open. The interpreter closes those in reference cycles in
    an order that may lose their buffers."""
    values = gc.get_objects()
    kinds = {kind for kind in set(map(type, values)) if issubclass(kind, io.IOBase)}
    for file in [value for value in values if type(value) in kinds]:
        with contextlib.suppress(Exception):
            file.flush()


def prepare() -> None:
    """Imports what most functions need, while nobody waits for it."""
    importlib.import_module("hustings.tasks")


def main() -> None:
    """Serves the node at file descriptor 0 until it closes it."""
    global _initializer
    signal.signal(signal.SIGUSR1, alarm.on_cancel)
    process.begin()
    gpus.begin()
    threads.install()
    variables.install()
    _initializer = os.environ.pop("HUSTINGS_INITIALIZER", "")
    atexit.register(_flush_files)  # registered first, so it runs after the hooks of tasks
    extend_path(os.environ.get("HUSTINGS_SYS_PATH", ""))
    from .._core import run_runner

    if os.environ.pop("HUSTINGS_AHEAD", "") == "1":
        prepare()
    messages.begin()
    gc.freeze()  # what is here stays, so no collection looks at it
    gc.enable()

    run_runner(load_function, call, set_up)
    # Before the interpreter waits for threads, which a cleanup may have to stop.
    if (per_runner := sys.modules.get("hustings._runner.per_runner")) is not None:
        per_runner.of_process.close()
    coroutine.close()
