"""Records the files and variables that cached calls read; see ``caching.record``."""

from __future__ import annotations

import contextlib
import functools
import os
import sys
import time
from collections.abc import Iterator, Sequence
from contextvars import ContextVar
from types import FrameType
from typing import Any, cast

from ... import _core
from ..._base.attempt import Attempt
from .. import messages, running
from ..interpreter import environment
from . import keyed
from .inputs import Inputs as Inputs, working_folder
from .lazy import LazyInputs
from .memos import MemoUse
from .named import Named, named_paths, words_of

_nested: ContextVar[Inputs | None] = ContextVar("hustings_inputs", default=None)
_of_initializers: dict[str, Inputs] = {}
_EVENTS = frozenset(["open", "os.rename", "sqlite3.connect"])


def current() -> Inputs | None:
    """Return what records the calling code, if anything does."""
    inputs = _nested.get()
    if (inputs is None or inputs.is_closed) and (attempt := running.find()) is not None:
        cache = cast("Inputs | LazyInputs | None", attempt.cache)
        if isinstance(cache, LazyInputs):
            return None if cache.is_closed else cache.get()
        inputs = cache
    return None if inputs is None or inputs.is_closed else inputs


def begin(attempt: Attempt, fn: Any, args: Any, kwargs: dict[str, Any]) -> None:
    """Record a cached call from now on."""
    named = named_paths(fn, args, kwargs)
    if named is None and not (_of_initializers or attempt.keyed_files):
        attempt.cache = LazyInputs(_install())
        return
    inputs = _inputs_of(named, args, kwargs, observes=True)
    for earlier in _of_initializers.values():
        inputs.add(earlier)
    if attempt.keyed_files:
        for name in keyed.compare(attempt.keyed_files):
            inputs.doubt(
                f"{attempt.name} finds another version of {name} than its key stands for: the file "
                "has changed since the submit, or its node has another"
            )
    attempt.cache = inputs


@contextlib.contextmanager
def nested(fn: Any, args: Any, kwargs: dict[str, Any]) -> Iterator[Inputs | None]:
    """Record a call whose value later tasks use. The caller closes the result."""
    # A script's own process gets no hooks unless it runs cached calls.
    user = current()
    is_wanted, observes = messages.is_runner() or user is not None, bool(user and user.observes)
    inputs = None
    if is_wanted:
        inputs = _inputs_of(named_paths(fn, args, kwargs), args, kwargs, observes=observes)
    token = _nested.set(inputs)
    try:
        yield inputs
    finally:
        _nested.reset(token)


def initialize(owner: str, fn: Any, args: Any, kwargs: dict[str, Any]) -> None:
    """Call the initializer of a node or of an executor. Its reads count for all later calls."""
    with nested(fn, args, kwargs) as inputs:
        fn(*args, **kwargs)
    if inputs is not None:
        inputs.close()
        _of_initializers[owner] = inputs


def _inputs_of(named: Named | None, args: Any, kwargs: dict[str, Any], *, observes: bool) -> Inputs:
    """Only cached calls take watches, of which the system has few."""
    inputs = Inputs(_install(), time.time_ns(), working_folder())
    watched: Sequence[tuple[str, bool]] = ()
    if named is not None:
        paths, inputs.folders, watched, caches, inputs.sources = named
        with contextlib.suppress(Exception):  # such as a path that the system refuses
            if inputs.sources:
                inputs.words = words_of([*paths, *args, *kwargs.values()])
            inputs.memos = list(map(MemoUse, caches))
            for path in paths:
                inputs.note_file(path, is_opened=False)
    if observes:
        inputs.observe(watched)
    return inputs


@functools.cache
def _install() -> dict[str, str] | None:
    """Returns the environment of a runner, which its tasks may still change."""
    first = dict(os.environ) if messages.is_runner() else None
    environment.watch(_wants_variable, _on_variable)
    sys.addaudithook(_core.AuditFilter(_EVENTS, _audit))
    return first


def _wants_variable(name: str) -> bool:
    return (inputs := current()) is not None and name not in inputs.variables


def _on_variable(name: str, _module: str, default: str | None) -> None:
    if (inputs := current()) is not None:
        inputs.note_variable(name, default)


def _audit(event: str, arguments: tuple[Any, ...]) -> None:
    if (inputs := current()) is None or _is_ours(sys._getframe().f_back):
        return
    with contextlib.suppress(TypeError, OSError, ValueError):  # a descriptor, or no folder
        if event == "os.rename":
            inputs.note_write(os.fsdecode(arguments[1]))
        elif event == "open" and arguments[2] & (os.O_WRONLY | os.O_TRUNC | os.O_APPEND):
            inputs.note_write(os.fsdecode(arguments[0]), appends=bool(arguments[2] & os.O_APPEND))
        else:
            # A file that is opened for both counts as written if it changes.
            is_read = event == "open" and not arguments[2] & os.O_RDWR
            inputs.note_file(os.fsdecode(arguments[0]), is_opened=is_read)


def _is_ours(frame: FrameType | None) -> bool:
    return frame is not None and str(frame.f_globals.get("__name__")).startswith("hustings.")
