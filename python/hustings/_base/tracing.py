"""The trace a call belongs to (W3C Trace Context): what it is submitted with, and what its callback
runs in. OpenTelemetry is used where it is there, and never imported on the submitting side."""

from __future__ import annotations

import contextvars
import functools
import itertools
import sys
from collections.abc import Callable
from typing import Any, TypeVar

from .. import _core

R = TypeVar("R")

_API = "opentelemetry.trace"


def read_traceparent(traceparent: object) -> str | None:
    """The trace context that the head of a request names, as version 00; ``None`` where W3C has it
    ignored: no task fails for what a stranger sent. Raises ``TypeError`` for what is no text.

    >>> read_traceparent("01-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01-more")
    '00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01'
    >>> read_traceparent("nonsense")
    """
    if not isinstance(traceparent, str):
        raise TypeError(f"traceparent={traceparent!r}: give text, or None")
    return _core.read_traceparent(traceparent)


def current() -> str | None:
    """The trace context of this place in the script, as OpenTelemetry knows it; ``None`` where the
    script does not use it, or where no span is open."""
    api = sys.modules.get(_API)
    if api is None:
        return None
    # Another thread may be in the middle of importing it.
    get_current_span = getattr(api, "get_current_span", None)
    if get_current_span is None:
        return None
    context = get_current_span().get_span_context()
    if not context.is_valid:
        return None
    flags = int(context.trace_flags) & 0xFF
    return f"00-{context.trace_id:032x}-{context.span_id:016x}-{flags:02x}"


def carrying(
    submit: Callable[..., R], given: str | None, on_sent: Callable[[R], None] | None = None
) -> Callable[..., R]:
    """``submit`` with the trace context that was ``given`` for its task; else with the one that
    comes with the call, else with the current one. ``on_sent`` gets what it returns."""

    def send(
        payload: bytes,
        traceparent: str | None = None,
        key: str | None = None,
        inputs: Any = None,
        cache: Any = None,
        in_order: bool = False,
    ) -> R:
        context = given or traceparent
        if context is None and _API in sys.modules:
            context = current()
        if traceparent is None and on_sent is None:
            return submit(payload, context or None, inputs, key, cache, in_order)
        # A `map` must learn of each call to end it at Ctrl-C, which Python raises just as a native
        # call returns. `extend` stores the future before that.
        sent: list[R] = []
        try:
            call = payload, context or None, inputs, key, cache, in_order
            sent.extend(itertools.starmap(submit, [call]))
            if on_sent is not None:
                on_sent(sent[0])
        except KeyboardInterrupt as interrupt:
            if traceparent is not None:
                vars(interrupt)["_hustings_submitted"] = sent
            raise
        return sent[0]

    return send


def pinned(send: Callable[..., R]) -> Callable[..., R]:
    """``send`` with the trace context of this moment, for calls that leave later."""
    return functools.partial(send, traceparent=current() or "")


def within(traceparent: str | None, fn: Callable[[], R]) -> Callable[[], R]:
    """``fn``, to be called where the spans it makes become children of ``traceparent``.

    Without one, or without OpenTelemetry, that is ``fn`` itself. What it sets of context variables
    is gone with it.
    """
    if not traceparent or (attach := _attach()) is None:
        return fn

    def run() -> R:
        attach(traceparent)
        return fn()

    return functools.partial(contextvars.copy_context().run, run)


@functools.cache
def _attach() -> Callable[[str], Any] | None:
    """What enters a trace context; ``None`` where OpenTelemetry's API cannot be imported."""
    try:
        from opentelemetry import context, trace
    except Exception:  # whatever is wrong with it: no task fails for it
        return None

    def attach(traceparent: str) -> Any:
        _, trace_id, span_id, flags = traceparent.split("-")
        parent = trace.SpanContext(
            int(trace_id, 16), int(span_id, 16), True, trace.TraceFlags(int(flags, 16))
        )
        return context.attach(trace.set_span_in_context(trace.NonRecordingSpan(parent)))

    return attach
