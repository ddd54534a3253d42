"""Finds the causes of an attempt's or a step's exception, and describes it for storage."""

from __future__ import annotations

import importlib
import os
import sys
import traceback
from collections.abc import Container
from types import (
    TracebackType,
)

from .._base import around, tracing
from .._base.attempt import Attempt
from .._inspect.names import classes_for_retries
from .._serialization import attempts, typed
from ..errors import Retry
from . import loading
from .answers import Raised
from .running import here

MAX_MESSAGE_BYTES = 4 << 10
"""Most bytes of an exception's text that travel."""
MAX_TRACEBACK_BYTES = 64 << 10
"""Most bytes of a traceback that travel; its middle is cut out."""


def of_attempt(attempt: Attempt, error: BaseException, *, is_final: bool = False) -> Raised:
    """Return the answer of an attempt that has raised."""
    loading.explain(error, attempt.packages)
    answer = describe(error, is_final=is_final, is_child=attempt.depth > 0)
    if not (attempt.is_child_of_workflow or attempt.unbuilt or type(error) is TypeError):
        return answer
    from .other_code import complete_failure

    return complete_failure(answer, attempt, error)


def describe(exc: BaseException, *, is_final: bool = False, is_child: bool = False) -> Raised:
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
    host = here.host
    body = attempts.encode_exception(exc, host.payload_limit, allow_pickle=host.allow_pickle)
    # The text of an error of aiohttp, for example, is made from the objects that it holds.
    if (is_child or hasattr(cls.__str__, "__code__")) and not host.allow_pickle:
        from .._serialization.plain_errors import add_fields

        body = add_fields(body, exc)
    return Raised(
        body,
        _clean(type_name),
        _cut(message, MAX_MESSAGE_BYTES),
        _cut(text, MAX_TRACEBACK_BYTES),
        () if isinstance(exc, Retry) else tuple(map(_clean, classes_for_retries(exc))),
        exc.in_ms if isinstance(exc, Retry) else None,
        is_final,
    )


def chain(error: BaseException | None, ends: Container[int] = ()) -> dict[int, BaseException]:
    """Return an exception and all that are chained to it or grouped in it, by their ``id``.

    Those with an ``id`` in ``ends`` are not followed further.
    """
    found: dict[int, BaseException] = {}
    ahead = [error]
    while ahead:
        error = ahead.pop()
        if isinstance(error, BaseException) and id(error) not in found:
            found[id(error)] = error
            if id(error) not in ends:
                grouped = getattr(error, "exceptions", ())
                ahead += [error.__cause__, error.__context__]
                ahead += grouped if isinstance(grouped, tuple) else ()
    return found


def _users_part(tb: TracebackType | None) -> TracebackType | None:
    """``tb`` without the frames between the runner's loop and the user's function."""
    loop = getattr(sys.modules.get("asyncio.base_events"), "__file__", __file__)
    folder = os.path.dirname(__file__) + os.sep
    ours = folder, around.__file__, importlib.__file__, attempts.__file__, tracing.__file__, loop
    while tb is not None and tb.tb_frame.f_code.co_filename.startswith(ours):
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
