"""Adds to an answer what matters if its caller has other code, as in a rolling deploy."""

from __future__ import annotations

import contextlib
import traceback
from typing import Any

from .._base.attempt import Attempt
from .._inspect.modules import is_own
from .._inspect.parameters import target_of
from .._serialization import attempts, exceptions, typed
from .._serialization.typed import hints
from .answers import Raised, Returned
from .marks import FITTED
from .workflow import new_fields


def complete_failure(answer: Raised, attempt: Attempt, error: BaseException) -> Raised:
    """Say whether the arguments were refused, and whether the project names the error's class."""
    if attempt.is_child_of_workflow and _is_of_project(answer.type_name, attempt.function):
        answer = answer._replace(pickled=exceptions.mark_as_named(answer.pickled))
    is_refusal = error is attempt.unbuilt or _is_unbound(error, attempt.function)
    return answer._replace(is_refusal=is_refusal)


def _is_of_project(type_name: str, fn: object) -> bool:
    module, package = type_name.rpartition(".")[0], str(getattr(fn, "__module__", "")).split(".")[0]
    is_ours = is_own(module) or module.partition(".")[0] == package
    return is_ours and module != "__main__" and exceptions.known_class(type_name) is not None


def _is_unbound(error: BaseException, fn: object) -> bool:
    """Python raises this error before it enters the function, and names that in its text."""
    if type(error) is not TypeError:
        return False
    function = hints.function_of(target_of(fn))
    code = getattr(function, "__code__", None)
    frames = traceback.walk_tb(error.__traceback__)
    if code is None or any(frame.f_code is code for frame, _ in frames):
        return False
    return str(error).startswith(f"{function.__qualname__}() ")


def complete_result(answer: Returned, attempt: Attempt, value: Any) -> Returned:
    """Mark the result of a workflow's child if, as the parent reads it, it fits its annotation."""
    expected = typed.of_result("result", attempt.function)
    with contextlib.suppress(Exception):
        if attempt.codec == "safe" and expected.hint() is not Any:
            value = typed.loads_as(answer.body, expected)
        elif attempt.codec == "json":
            value = attempts.decode_value("json", answer.body)
        if new_fields.fits(attempt.codec, value, expected):
            return answer._replace(marks=answer.marks | FITTED)
    return answer
