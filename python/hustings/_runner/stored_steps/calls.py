"""Identifies steps, sleeps and waits. Equal calls have the same identity in every process."""

from __future__ import annotations

import functools
import os
import sys
from collections.abc import Mapping
from types import BuiltinFunctionType, FunctionType, MethodType, ModuleType
from typing import Any, Literal, NamedTuple

from ..._core import Future
from ..._inspect.code import cell_value
from ..._inspect.digests import structure
from ..._inspect.digests.hashing import LARGE, hash_of, whole
from ..._inspect.digests.released import layout
from ..._inspect.names import unwrap

MAX_NAME = 60
"""Characters of a function's name that count."""
FUNCTION_BYTES, ARGUMENT_BYTES = 4, 9
"""The first two parts of a key. The rest counts equal calls."""
_MAX_PARTS = 50_000
"""Objects that are looked at, in arguments that cannot be pickled."""

Kind = Literal["step", "named", "sleep", "wait"]


class Call(NamedTuple):
    """A call of the task, before it is matched with an entry."""

    kind: Kind
    name: str
    function: bytes
    arguments: bytes
    by_value: bytes = b""
    """For arguments with arrays: a digest in which their layout does not count. The first one finds
    the steps that earlier releases have stored."""


def of_step(fn: Any, args: tuple[Any, ...], kwargs: Mapping[str, Any]) -> Call:
    """Identify a step by its function and arguments."""
    while isinstance(fn, functools.partial):
        fn, args, kwargs = fn.func, (*fn.args, *args), {**fn.keywords, **kwargs}
    if not callable(fn):
        raise TypeError(f"ctx.step({fn!r}): give a function and its arguments, ctx.step(fn, *args)")
    fn, digester = unwrap(fn), _Digester()
    name = str(getattr(fn, "__qualname__", type(fn).__qualname__))[-MAX_NAME:]
    code = [digester.of(fn.__code__)] if _is_lambda(fn) else []
    try:
        parts = [digester.of(fn), *map(digester.of_argument, args)]
        parts += (hash_of(k, [digester.of_argument(kwargs[k])]) for k in sorted(kwargs))
    except (OverflowError, RuntimeError):
        # Too large, too deep, or changed by another thread: it equals no call, and has a position.
        parts = [os.urandom(16)]
    call = _call("step", name, code, parts)
    if sys.modules.keys().isdisjoint(("numpy", "polars", "pyarrow")) or len(parts) == 1:
        return call
    keywords = sorted(kwargs)
    found = [layout.digest_by_value(x) for x in (*args, *map(kwargs.get, keywords))]
    parts[1:] = [x or part for x, part in zip(found, parts[1:], strict=True)]
    by_value = _call("step", name, code, [*parts, ascii(keywords).encode()]).arguments
    return call._replace(by_value=by_value) if any(found) else call


def by_name(kind: Kind, name: str, *details: bytes) -> Call:
    """Identify a call by its name."""
    return _call(kind, name, [], list(details))


def _call(kind: Kind, name: str, code: list[bytes], parts: list[bytes]) -> Call:
    function = hash_of(f"{kind} {name}", code)
    # Keys that fit into 32 bits are the numbers of steps of earlier releases.
    function = bytes([function[0] | 0x80]) + function[1:FUNCTION_BYTES]
    return Call(kind, name, function, hash_of(name, [*code, *parts])[:ARGUMENT_BYTES])


def _is_lambda(fn: Any) -> bool:
    return type(fn) is FunctionType and fn.__code__.co_name == "<lambda>"


def _is_constant(value: Any) -> bool:
    """Return True for a task's context and for a cluster."""
    return getattr(type(value), "_is_same_in_replays", None) is True


class _Digester(structure.Digester):
    """Leaves out what differs between the attempts of a task by design."""

    def __init__(self) -> None:
        super().__init__()
        self._parts = 0

    def of_argument(self, value: Any) -> bytes:
        """Return the digest of an argument; that of a large one is taken from its pickle."""
        if value is None or isinstance(value, (int, float, str, bytes)) or _is_constant(value):
            return self.of(value)
        found, size, _ = whole(value)
        return found if size is not None and size > LARGE else self.of(value)

    def _of_compound(self, value: Any) -> bytes:
        kind = type(value)
        self._parts += 1
        if self._parts > _MAX_PARTS:
            raise OverflowError
        if _is_constant(value):
            return hash_of("context", [])
        if kind is Future:
            return hash_of("future", [self.of(value._asked_id)])
        if kind is BuiltinFunctionType and not isinstance(value.__self__, (ModuleType, type(None))):
            return hash_of(value.__qualname__, [self.of_argument(value.__self__)])
        if kind is MethodType:
            return hash_of("method", map(self.of_argument, (value.__func__, value.__self__)))
        return super()._of_compound(value)

    def _too_deep(self, value: Any) -> bytes:
        raise OverflowError

    def _of_function(self, fn: FunctionType) -> bytes:
        """A function with a name counts by that name, so that its code can be corrected."""
        known_by = self.of(fn.__code__) if _is_lambda(fn) else structure.name_of(fn)
        cells = map(cell_value, fn.__closure__ or ())
        held = map(self.of_argument, (fn.__defaults__, fn.__kwdefaults__, *cells))
        return hash_of("function", [known_by, *held])
