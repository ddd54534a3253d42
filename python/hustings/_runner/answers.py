"""The three ways in which an attempt ends. ``src/python/answer.rs`` reads them."""

from __future__ import annotations

from typing import NamedTuple

from .._serialization.attempts import Body


class Returned(NamedTuple):
    """A result, in the codec of its task."""

    body: Body
    marks: int = 0
    reads: bytes = b""
    """The record of a cached call."""


class Raised(NamedTuple):
    """An exception."""

    pickled: bytes
    type_name: str
    message: str
    traceback: str
    classes: tuple[str, ...]
    """A ``Retry`` has none: no rule is about it."""
    retry_in_ms: int | None
    """The time until the retry that it asks for."""
    is_final: bool
    """No other attempt can help."""
    is_refusal: bool = False
    """This code does not take the arguments, so the function has not run."""


class Suspended(NamedTuple):
    """The task waits for its journal."""

    step_error: tuple[str, str] = "", ""
    """Class and text of an error that a step had on this node."""


Answer = Returned | Raised | Suspended
