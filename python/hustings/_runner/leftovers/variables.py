"""Starts each task from a copy of the context variables that imports and initializers left."""

from __future__ import annotations

import contextvars
import sys
from typing import Any

from . import scope

_left: dict[contextvars.ContextVar[Any], Any] = {}
"""The variables set by imports and initializers that ran inside of a task."""
is_runner = False


def for_attempt(own: scope.Scope) -> contextvars.Context:
    """Return the context for an attempt with this scope."""
    while _left:
        variable, value = _left.popitem()
        variable.set(value)
    context = contextvars.copy_context()
    if context:
        for variable, value in list(context.items()):
            if _is_changed_in_place(variable):
                context.run(variable.set, value.copy())
    context.run(scope.current.set, own)
    return context


def _is_changed_in_place(variable: contextvars.ContextVar[Any]) -> bool:
    decimal = sys.modules.get("_decimal")
    return decimal is not None and type(variable.get(None)) is decimal.Context


class Initializing:
    """A block that runs once in a runner. What it sets and starts is kept for later tasks."""

    depth = 0
    """The number of such blocks that run."""

    def __enter__(self) -> None:
        Initializing.depth += 1
        self._scope = scope.for_initializer()
        self._token = scope.current.set(self._scope)
        self._before = contextvars.copy_context()
        self._texts = {x: repr(x.get()) for x in self._before if _is_changed_in_place(x)}

    def __exit__(self, *_: object) -> None:
        Initializing.depth -= 1
        for variable, value in contextvars.copy_context().items() if is_runner else ():
            if _is_changed_in_place(variable):
                if repr(value) != self._texts.get(variable):
                    _left[variable] = value.copy()
            elif self._before.get(variable, _left) is not value:
                _left[variable] = value
        self._scope.call = None  # what it has started serves all calls
        scope.current.reset(self._token)
