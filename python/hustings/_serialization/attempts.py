"""Decodes the arguments of an attempt, and encodes its result or exception.

The runner checks first whether its node allows pickle.
"""

from __future__ import annotations

import functools
import json
import math
import pickle
import sys
from typing import Any

from .. import _core
from .._base.json_text import MAX_JSON_DEPTH, TOO_DEEP
from ..errors import PayloadTooLargeError
from . import arrow_slices, exceptions, mapped_pickle
from .portable import load

Body = bytes | list[bytes | memoryview]
"""An encoded result, whole or in pieces."""


def decode_json_arguments(codec: str, payload: Any) -> tuple[Any, dict[str, Any]]:
    """Return the arguments in ``payload``. Refuse any other codec than JSON."""
    if codec != "json":
        raise ValueError(f"codec {codec!r} is not known; use 'safe', 'json' or 'pickle'")
    try:
        decoded = _DECODER.decode(str(payload, "utf-8"))
    except RecursionError:
        raise ValueError(f"arguments: {TOO_DEEP}") from None
    if (
        not isinstance(decoded, dict)
        or decoded.keys() - {"args", "kwargs"}
        or not isinstance(decoded.get("args", []), list)
        or not isinstance(decoded.get("kwargs", {}), dict)
    ):
        raise ValueError('the JSON payload must be {"args": [...], "kwargs": {...}}')
    return decoded.get("args", []), decoded.get("kwargs", {})


def decode_value(codec: str, body: Any) -> Any:
    """Decode the result of another task."""
    if codec == "pickle":
        return load(*mapped_pickle.split(body))
    try:
        return _core.safe_loads(body) if codec == "safe" else _DECODER.decode(str(body, "utf-8"))
    except RecursionError:
        raise ValueError(TOO_DEEP) from None


def _refuse_constant(name: str) -> Any:
    raise ValueError(f"{name} is not valid JSON")


_DECODER = json.JSONDecoder(parse_constant=_refuse_constant)


def encode_result(codec: str, value: Any, limit: int, what: str) -> bytes:
    """Encode a value. Refuse it if it would come back changed, or exceeds ``limit`` bytes."""
    if codec == "json":
        body = _encode_json(value, limit, what)
    elif codec == "safe":
        body = _core.safe_dumps(value, what, limit)
    else:
        body = pickle_value(value)
    if len(body) > limit:
        raise _too_large(f"{len(body)} bytes", limit)
    return body


def pickle_result(value: Any, limit: int) -> Body:
    """Like ``encode_result``, but large buffers are not copied."""
    kind, pieces = type(value), None
    if kind is bytes and len(value) >= mapped_pickle.MIN_BUFFER_BYTES:
        body, pieces = b"", mapped_pickle.of_bytes(value)
    elif kind in _PLAIN:
        body = pickle.dumps(value, 5)
    else:
        buffers = mapped_pickle.LargeBuffers()
        body = pickle_value(value, buffers)
        pieces = mapped_pickle.join(body, buffers) if buffers else None
    size = sum(map(len, pieces)) if pieces else len(body)
    if size > limit:
        raise _too_large(f"{size} bytes", limit)
    return pieces or body


def pickle_value(value: Any, buffers: mapped_pickle.LargeBuffers | None = None) -> bytes:
    """Protocol 5; what other processes cannot import travels by value."""
    callback = arrow_slices.refusing(buffers) if arrow_slices.MODULE in sys.modules else buffers
    try:
        body = pickle.dumps(value, 5, buffer_callback=callback)
    except Exception:  # PicklingError, AttributeError, TypeError: "not by reference"
        pass
    else:
        if not _core.mentions(body, b"__main__"):
            return body
    from .pickling import dumps_result

    if buffers:
        buffers.clear()
    return dumps_result(value, buffers)


_PLAIN = (type(None), bool, int, str)
_ENCODER = json.JSONEncoder(allow_nan=False, ensure_ascii=False, separators=(",", ":"))


def _encode_json(value: Any, limit: int, what: str) -> bytes:
    if type(value) not in _PLAIN:
        _check_json(value, limit, what)
    try:
        return _ENCODER.encode(value).encode()
    except UnicodeEncodeError:  # a lone surrogate survives as an escape
        return json.dumps(value, allow_nan=False, separators=(",", ":")).encode()


def _check_json(value: Any, limit: int, what: str) -> None:
    """Raises for the first value that JSON would change or lose, with its path."""
    open_ids: set[int] = set()
    left = limit
    spell = functools.partial(_spell, what)

    def visit(value: Any, path: tuple[Any, ...]) -> None:
        nonlocal left
        left -= 1  # every value costs a byte at least: shared parts cannot grow without bound
        if left < 0:
            raise _too_large(f"more than {limit} values", limit)
        kind = type(value)
        if issubclass(kind, _PLAIN):
            return
        if issubclass(kind, float):
            if not math.isfinite(value):
                raise ValueError(f"{spell(path)} is {value}, which JSON does not have; use None")
            return
        if not issubclass(kind, (list, dict)):
            raise TypeError(
                f"{spell(path)} is {_article(kind)}, which JSON would change or cannot hold; "
                "return None, bool, int, float, str, list or dict, or use codec='safe' or 'pickle'"
            )
        if id(value) in open_ids:
            raise ValueError(f"{spell(path)} contains itself, which JSON cannot express")
        if len(path) >= MAX_JSON_DEPTH:
            raise ValueError(f"{what} is nested more than {MAX_JSON_DEPTH} levels deep")
        open_ids.add(id(value))
        if issubclass(kind, list):
            for index, item in enumerate(value):
                visit(item, (*path, index))
        else:
            for key, item in value.items():
                if not isinstance(key, str):
                    raise TypeError(
                        f"{spell(path)} has the key {key!r}, {_article(type(key))}; JSON keys are "
                        "str: convert them, or use codec='safe' or 'pickle'"
                    )
                visit(item, (*path, key))
        open_ids.discard(id(value))

    visit(value, ())


def _spell(what: str, path: tuple[Any, ...]) -> str:
    text = what + "".join(f"[{part!r}]" for part in path)
    return text if len(text) <= 200 else text[:100] + " ... " + text[-90:]


def _article(kind: type) -> str:
    name = kind.__qualname__
    if kind.__module__ != "builtins":
        name = f"{kind.__module__}.{name}"
    return f"{'an' if name[:1].lower() in 'aeiou' else 'a'} {name}"


def encode_exception(exc: BaseException, limit: int, *, allow_pickle: bool) -> bytes:
    """Encode an exception; without pickle, as plain data. Empty if it cannot be rebuilt."""
    # A SystemExit or KeyboardInterrupt, raised again by the submitter, would end the submitter.
    if not isinstance(exc, Exception):
        return b""
    try:
        if not allow_pickle:
            return exceptions.as_data(exc)
        is_plain = not (exc.__cause__ or hasattr(exc, "name") or hasattr(exc, "exceptions"))
        if type(exc).__module__ == "builtins" and is_plain:
            body = pickle_value(exc)
        else:
            from .pickling import dumps_result

            body = dumps_result(exc)
        if len(body) > limit or type(pickle.loads(body)) is not type(exc):
            return b""
    except BaseException:
        return b""
    return body


def _too_large(size: str, limit: int) -> Exception:
    """Return the exception for a result over the limit."""
    return PayloadTooLargeError(
        f"the result is {size}, the limit is {limit} (limits.blob_bytes); return less, or write "
        "it to storage and return where it is"
    )
