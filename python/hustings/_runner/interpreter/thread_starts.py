"""Notes the threads that an attempt starts, and its calls in thread pools."""

from __future__ import annotations

import functools
import threading
from collections.abc import Callable
from concurrent.futures import Future, ThreadPoolExecutor
from typing import Any

from ..._inspect.modules import is_installed_path
from ..leftovers.scope import Scope, current

_start = threading.Thread.start
_submit: Callable[..., Future[Any]] = ThreadPoolExecutor.submit


def install() -> None:
    """Track all threads of this process, which is a runner."""
    threading.Thread.start = _start_tracked  # type: ignore[method-assign,assignment,unused-ignore]
    ThreadPoolExecutor.submit = _submit_tracked  # type: ignore[assignment,unused-ignore]


def _add(scope: Scope | None, work: object) -> None:
    if scope is not None:
        scope.threads.add(work)
        _add(scope.parent, work)


def _discard(scope: Scope | None, work: object) -> None:
    if scope is not None:
        scope.threads.discard(work)
        _discard(scope.parent, work)


def _call_in(scope: Scope, fn: Callable[..., Any], /, *args: Any, **kwargs: Any) -> Any:
    token = current.set(scope)
    try:
        return fn(*args, **kwargs)
    finally:
        current.reset(token)


@functools.wraps(_submit)
def _submit_tracked(self: ThreadPoolExecutor, fn: Any, /, *args: Any, **kwargs: Any) -> Future[Any]:
    scope = current.get()
    # The lookup of a name has no effect that could come late.
    if (
        scope is None
        or getattr(fn, "__name__", "") == "getaddrinfo"
        or "Interpreter" in type(self).__name__
    ):
        return _submit(self, fn, *args, **kwargs)
    future = _submit(self, _call_in, scope, fn, *args, **kwargs)
    _add(scope, future)
    future.add_done_callback(functools.partial(_discard, scope))
    return future


@functools.wraps(_start)
def _start_tracked(self: threading.Thread) -> None:
    scope = current.get()
    if scope is None or self.ident is not None or _serves_library(self):
        return _start(self)
    run = self.run

    def run_tracked() -> None:
        try:
            _call_in(scope, run)
        finally:
            _discard(scope, self)
            vars(self).pop("run", None)

    vars(self)["run"] = run_tracked
    _add(scope, self)
    try:
        return _start(self)
    except RuntimeError:
        _discard(scope, self)
        raise


def _serves_library(thread: threading.Thread) -> bool:
    """Return True for the workers of pools, for monitors and the like, which never end."""
    target = getattr(thread, "_target", None) or getattr(thread, "function", None)
    fn = getattr(target, "func", target) or type(thread).run
    if str(getattr(fn, "__module__", "")).startswith(("concurrent.futures.", "hustings.")):
        return True
    file = getattr(getattr(fn, "__code__", None), "co_filename", "")
    return (thread.daemon or target is None) and is_installed_path(file)
