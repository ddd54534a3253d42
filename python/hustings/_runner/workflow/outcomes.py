"""Encodes what a step has returned or raised."""

from __future__ import annotations

import contextlib
import importlib.util
import sys
from typing import Any

from ... import _core
from ..._serialization import exceptions, plain_errors, typed
from ..._serialization.portable import load
from ...errors import RemoteTaskError, RemoteTraceback
from .. import execution, failures
from ..journal.storage import MAX_PICKLED
from ..running import here


def encode_value(
    codec: str, value: Any, name: str, expected: typed.Expected | None = None
) -> tuple[tuple[str, bytes], Any]:
    """Return a result in its stored form, and as a replay will read it."""
    codec = "safe" if codec == "json" else codec  # no client reads it
    body = execution.encode_result(codec, value, f"the result of step {name!r}", expected)
    return (codec, body), execution.decode_value(codec, body, expected)


def encode_error(error: BaseException) -> tuple[str, bytes]:
    """Return an exception in its stored form: its texts, its pickle if allowed, and its data."""
    pickled, *texts = failures.describe(error)[:4]
    # The pickle of a local class would make a second class, which no handler catches.
    is_usable = here.host.allow_pickle and len(pickled) <= MAX_PICKLED and "<" not in texts[0]
    try:  # an attribute that pickle refuses comes back as text, which its class may not expect
        is_usable = is_usable and isinstance(pickled, bytes) and str(load(pickled)) is not None
    except Exception:
        is_usable = False
    has_name = exceptions.known_class(texts[0]) is not None
    fields = [texts, pickled if is_usable else b"", plain_errors.describe(error), has_name]
    return "safe", _core.safe_dumps(fields, "an exception", 64 * plain_errors.MAX_BYTES)


def decode_error(fields: list[Any], *, has_enums: bool) -> BaseException:
    """Return the exception for the decoded result of ``encode_error``.

    Raises ``LookupError`` if its class is gone, since a handler may know it by another name.
    """
    (type_name, message, traceback), pickled, described, had_name = fields[:4]
    error = None
    if pickled and here.host.allow_pickle:
        with contextlib.suppress(Exception):
            error = load(pickled)
    if error is None and had_name and is_gone(type_name):
        raise LookupError(type_name)
    if error is None and has_enums:
        described = plain_errors.with_enums(described)
    error = plain_errors.rebuild(described) if error is None else error
    if not isinstance(error, Exception):
        error = RemoteTaskError(type_name, message, traceback)
    BaseException.__setattr__(exceptions.causes(error)[-1], "__cause__", RemoteTraceback(traceback))
    return error


def is_gone(type_name: str) -> bool:
    """Return True if this code has no exception class of that name."""
    module = type_name.rpartition(".")[0]
    if module in sys.modules:
        return exceptions.known_class(type_name) is None
    # Only its step may import it. Looking for a submodule would import the package.
    while "." in module and module.rpartition(".")[0] not in sys.modules:
        module = module.rpartition(".")[0]
    try:
        return importlib.util.find_spec(module) is None
    except ImportError:
        return True
