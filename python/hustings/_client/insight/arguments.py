"""Decodes the stored arguments of a task, in order to show them."""

from __future__ import annotations

import pickle
import reprlib
from typing import Any

from ... import _core
from ..._inspect.names import in_one_line
from ..._serialization import attempts, future_arguments, typed
from ..._serialization.portable import load
from ...errors import HustingsError

MAX_DOWNLOADED = 16 << 20
"""Bytes of large arguments that are downloaded in order to show them."""

Arguments = tuple[tuple[Any, ...], dict[str, Any]]


def read(client: _core.Client, task: bytes, timeout: float, *, allow_pickle: bool) -> Arguments:
    """Raises ``HustingsError`` with the reason why there are none, or whatever decoding raises."""
    stored = client.stored(task, 0, timeout)
    if stored is None:
        raise HustingsError("not kept")
    if stored.large_bytes > MAX_DOWNLOADED:
        raise HustingsError(f"{stored.large_bytes} bytes")
    payload, attempt = stored.call()
    if attempt.codec == "safe":
        return typed.loads_call(attempt.name, payload)
    if attempt.codec == "json":
        return attempts.decode_json_arguments("json", payload)
    if not allow_pickle:
        raise HustingsError("pickled")
    values = [(at, name, attempts.decode_value(*value)) for at, name, *value in attempt.inputs]
    args, kwargs = future_arguments.put_values(load(payload, attempt.shared), values)
    kwargs = {name: value for name, value in kwargs.items() if not name.startswith("\0")}
    return tuple(args[is_carried(stored) :]), kwargs


def is_carried(stored: _core.StoredTask) -> bool:
    """Return True if the first argument is the callable, or the variables of a closure."""
    reference, pickled = stored.source()
    kind, what = getattr(pickled and pickle.loads(pickled), "target", ("import", reference))
    return kind in ("call", "closure") or (kind == "import" and str(what).endswith(":call_carried"))


def show_value(value: Any, most: int) -> str:
    """Return about so many characters of a value."""
    short = reprlib.Repr()
    short.maxlevel = min(most // 16, 64)
    short.maxstring = short.maxother = short.maxlong = most
    short.maxlist = short.maxtuple = short.maxdict = short.maxset = most // 16
    text = in_one_line(short.repr(value))
    return text if len(text) <= most else f"{text[:most]}..."


def show_call(call: Arguments, most: int) -> str:
    """Return arguments in brackets, each as ``show_value`` does."""
    named = (f"{name}={show_value(value, most)}" for name, value in call[1].items())
    return f"({', '.join([*(show_value(value, most) for value in call[0]), *named])})"
