"""Lets a unit test replace steps by fakes and mocks.

On nodes, a replay makes its local functions and objects anew, so their state is compared. A
callable that is still the same object in an inline replay was made by the test, and may record its
calls.
"""

from __future__ import annotations

import contextlib
import functools
from collections.abc import Callable
from dataclasses import dataclass
from types import FunctionType
from typing import Any

from ..._inspect.names import unwrap
from ..._inspect.objects import is_mock
from ...errors import StepError
from .calls import Call


def calls_mock(call: Any) -> bool:
    """Return True for the partial of a mock, also with ``autospec`` or by ``asyncio.to_thread``."""
    called = [getattr(call, "func", None), *getattr(call, "args", ())[:1]]
    return any(is_mock(vars(x).get("mock") if type(x) is FunctionType else x) for x in called)


def _identity(fn: Any) -> tuple[int, object]:
    while isinstance(fn := unwrap(fn), functools.partial):
        fn = fn.func
    owner = getattr(fn, "__self__", fn)
    return id(owner), owner is not fn and getattr(fn, "__name__", None)


@dataclass
class _First:
    fn: Any
    bare: Call
    """The call without the state of ``fn``."""
    whole: Call
    describe: Callable[[], Call]


class Fakes:
    """The steps of one inline cluster, by their keys."""

    def __init__(self) -> None:
        self._first: dict[bytes, _First] = {}
        self.results: dict[bytes, Any] = {}
        """The results of mocks that cannot be stored."""
        self.changes: dict[bytes, list[str]] = {}
        """The state that steps have changed. It is lost if a replay makes the callable anew."""

    def note_changes(self, key: bytes) -> None:
        """An attempt of a step has ended."""
        if (first := self._first.get(key)) is not None and first.whole is not first.bare:
            with contextlib.suppress(StepError):
                self.changes[key] = first.describe().other_arguments(first.whole)

    def is_same(self, key: bytes, fn: Any) -> bool:
        """Return True if the step has the callable that it had at first."""
        return key in self._first and _identity(fn) == _identity(self._first[key].fn)

    def describe(self, key: bytes, fn: Any, describe: Callable[..., Call]) -> Call:
        """Describe a step. The same callable counts with the state that it had at first."""
        bare, first = describe(with_state=False), self._first.get(key)
        if first is None:
            try:
                whole = bare if is_mock(fn) else describe()
            except StepError:  # a replay raises it if that has another object
                whole = bare
            first = self._first[key] = _First(fn, bare, whole, describe)
        if not self.is_same(key, fn):
            return bare if is_mock(fn) else describe()
        if bare.difference(first.bare) is None:
            return first.whole
        state = {k: x for k, x in first.whole.arguments.items() if k not in first.bare.arguments}
        return bare._replace(arguments={**bare.arguments, **state})
