"""``per_runner``: values that are made once in each process that runs tasks.

Pickles of decorated functions name this module and ``value_of``, so both keep their names.
"""

from __future__ import annotations

import atexit
import functools
import inspect
import logging
import os
import sys
import threading
import weakref
from collections.abc import AsyncIterator, Callable, Coroutine, Generator, Hashable, Iterator
from dataclasses import dataclass, field
from types import FunctionType, GeneratorType
from typing import TYPE_CHECKING, Any, ParamSpec, TypeVar, overload

from .._base.imports import asyncio
from .._client import current
from .._inspect.digests.structure import digest
from .._inspect.signatures import signature_of
from .._serialization.capture import changes
from .._serialization.unpickling import home
from . import recording, running
from .leftovers.variables import Initializing
from .reads import Reads, can_be_pickled

if TYPE_CHECKING:
    from .leftovers.keeper import Keeper

P = ParamSpec("P")
R = TypeVar("R")


@overload
def per_runner(fn: Callable[P, Iterator[R]], /) -> Callable[P, R]: ...
@overload
def per_runner(fn: Callable[P, AsyncIterator[R]], /) -> Callable[P, Coroutine[Any, Any, R]]: ...
@overload
def per_runner(fn: Callable[P, R], /) -> Callable[P, R]: ...
def per_runner(fn: Callable[..., Any], /) -> Callable[..., Any]:
    """Evaluate a function once in each runner, at its first call there with these arguments.

    The value never travels, so it need not be picklable. A generator yields the value, and
    continues when the runner ends. The function is evaluated again after it has raised, and when
    its code or a global that it reads has changed. For a cached call, so it is when a file
    has changed that it has read, or that is in ``depends_on``.

    The value of an ``async def`` is awaited: ``pool = await get_pool()``. Coroutines and threads
    that the function starts go on after the task.

    Raises:
        TypeError: ``fn`` is not a function.
    """
    if not isinstance(fn, FunctionType):
        raise TypeError(f"per_runner: {fn!r} is not a function; call it from a def or a lambda")
    if _is_async(fn):

        @functools.wraps(fn)
        async def once_async(*args: Any, **kwargs: Any) -> Any:
            return await value_of(fn, args, kwargs)

        return once_async

    # It is sent and digested like any function, so it holds nothing but `fn`.
    @functools.wraps(fn)
    def once(*args: Any, **kwargs: Any) -> Any:
        return value_of(fn, args, kwargs)

    return once


def _is_async(fn: FunctionType) -> bool:
    return bool(fn.__code__.co_flags & (inspect.CO_COROUTINE | inspect.CO_ASYNC_GENERATOR))


def value_of(fn: FunctionType, args: tuple[Any, ...], kwargs: dict[str, Any]) -> Any:
    """Return the value of a call in the runner of the calling code."""
    return (running.here.host.per_runner_values() or of_process).get(fn, args, kwargs)


@dataclass(eq=False)
class _Made:
    """One evaluation."""

    value: Any
    rest: Generator[Any, None, None] | None
    reads: Reads
    arguments: object
    """Kept, since the key may have their ids."""
    inputs: recording.Inputs | None
    keeper: Keeper | None = None
    process: int = field(default_factory=os.getpid)

    def is_current(self, fn: FunctionType) -> bool:
        """A cached call must not get a value that was loaded from an earlier version of a file."""
        attempt, user = running.find(), recording.current()
        is_new_use = user and self.inputs and not user.has_added(self.inputs)
        if attempt and attempt.cache and self.inputs and is_new_use:
            return not self.inputs.is_outdated(attempt.keyed_files) and self.reads.is_current(fn)
        return self.reads.is_current(fn)

    def note_use(self) -> None:
        """The inputs of the function count for the calling code too."""
        if self.inputs is not None and (user := recording.current()) is not None:
            user.add(self.inputs)

    def clean_up(self) -> None:
        """Run the rest of the generator, unless a fork has copied it."""
        if self.keeper is not None and self.process == os.getpid():
            self.keeper.close()
        if self.rest is None or self.process != os.getpid():
            return
        try:
            for _ in self.rest:
                self.rest.close()
                raise RuntimeError(f"{self.rest!r} yields more than once")
        except Exception:
            logging.getLogger("hustings").exception("the cleanup of a per_runner function failed")


class Values:
    """The values of one runner."""

    def __init__(self) -> None:
        self._made: dict[Hashable, _Made] = {}
        self._locks: dict[Hashable, threading.RLock] = {}
        self._replaced: list[_Made] = []
        """Values that tasks in other threads, or other calls of a shared runner, may still use."""

    def get(self, fn: FunctionType, args: tuple[Any, ...], kwargs: dict[str, Any]) -> Any:
        """Return the value of a call, and make it if necessary."""
        key = _key_of(fn, args, kwargs)
        if _is_async(fn):
            return self._get_async((key, asyncio.get_running_loop()), fn, args, kwargs)
        with self._locks.setdefault(key, threading.RLock()):
            if key not in self._made or not self._made[key].is_current(fn):
                with Initializing(), recording.nested(fn, args, kwargs) as inputs:
                    self._make(key, fn, (args, kwargs), inputs)
            self._made[key].note_use()
            return self._made[key].value

    async def _get_async(self, key: Hashable, fn: FunctionType, args: Any, kwargs: Any) -> Any:
        while True:
            made = self._made.get(key)
            keeper = None if made is None else made.keeper
            if (
                made is None
                or keeper is None
                or keeper.is_over
                or (keeper.ready.done() and not made.is_current(fn))
            ):
                keeper = self._make_async(
                    key, fn, args, kwargs, keeper.next_patience_s if keeper else 0
                )
            if await keeper.wait():
                if (made := self._made.get(key)) is not None:
                    made.note_use()
                return keeper.ready.result()

    def _make_async(
        self, key: Hashable, fn: FunctionType, args: Any, kwargs: Any, patience_s: float
    ) -> Keeper:
        from .leftovers.keeper import Keeper

        def on_ready() -> None:
            reads.ignore_own_changes()
            if inputs is not None:
                inputs.close()
            # It goes last, so that it is cleaned up before the values that it has asked for.
            self._made[key] = self._made.pop(key, made)

        reads = Reads(fn)
        self._drop(key)
        for other, old in list(self._made.items()):
            if old.keeper is not None and old.keeper.loop.is_closed():
                self._made.pop(other, None)
        with recording.nested(fn, args, kwargs) as inputs:
            keeper = Keeper(functools.partial(fn, *args, **kwargs), on_ready, patience_s)
        made = self._made[key] = _Made(None, None, reads, (args, kwargs), inputs, keeper)
        return keeper

    def _drop(self, key: Hashable) -> None:
        """The old value goes first: there may be no room for two models."""
        if key in self._made:
            self._replaced.append(self._made.pop(key))
        hosts = (sys.modules.get(f"hustings._runner.{x}") for x in ("threads", "shared.runner"))
        if not any(host and host.others_run() for host in hosts):
            self._clean_up_replaced()

    def _make(
        self, key: Hashable, fn: FunctionType, call: Any, inputs: recording.Inputs | None
    ) -> None:
        reads, (args, kwargs) = Reads(fn), call
        self._drop(key)
        value, rest = fn(*args, **kwargs), None
        if isinstance(value, GeneratorType) and inspect.isgeneratorfunction(inspect.unwrap(fn)):
            try:
                value, rest = next(value), value
            except StopIteration:
                raise RuntimeError(f"per_runner: {fn.__qualname__} did not yield") from None
            # Registered last, it runs before the hooks of the libraries that the value uses.
            atexit.unregister(self.close)
            atexit.register(self.close)
        reads.ignore_own_changes()
        if inputs is not None:
            inputs.close()
        self._made[key] = _Made(value, rest, reads, call, inputs)

    def _clean_up_replaced(self) -> None:
        while self._replaced:
            self._replaced.pop().clean_up()

    def close(self) -> None:
        """Clean up all values, the last one first, since it may use earlier ones."""
        atexit.unregister(self.close)
        for key, made in reversed(list(self._made.items())):
            made.clean_up()
            self._made.pop(key, None)
        self._clean_up_replaced()


of_process = Values()
_of_clusters: weakref.WeakKeyDictionary[Any, Values] = weakref.WeakKeyDictionary()


def values_at(address: str | None) -> Values:
    """Thread tasks of a local cluster share values that end with that cluster."""
    with current.lock:
        for cluster in current.open_clusters.values():
            if cluster._is_local and any(node.address == address for node in cluster.nodes):
                if cluster not in _of_clusters:
                    _of_clusters[cluster] = Values()
                    cluster._shutdown.cleanups.append(_of_clusters[cluster].close)
                return _of_clusters[cluster]
    return of_process


_described: weakref.WeakKeyDictionary[FunctionType, tuple[Hashable, inspect.Signature]]
_described = weakref.WeakKeyDictionary()


def _key_of(fn: FunctionType, args: tuple[Any, ...], kwargs: dict[str, Any]) -> Hashable:
    """Return what is equal for equal calls of all copies and definitions of a function."""
    if fn not in _described:
        module = home() if fn.__module__ == "__main__" else fn.__module__
        # Lambdas, and the closures of one factory, share their name.
        content = changes.content_of(fn).digest if "<" in fn.__qualname__ else b""
        signature = signature_of(fn, follow_wrapped=False)
        _described[fn] = (module, fn.__qualname__, content), signature
    name, signature = _described[fn]
    if not (args or kwargs or signature.parameters):
        return name
    bound = signature.bind(*args, **kwargs)
    bound.apply_defaults()
    given = [*enumerate(bound.args), *sorted(bound.kwargs.items())]
    return name, *((at, _key_of_argument(value)) for at, value in given)


def _key_of_argument(value: Any) -> Hashable:
    if type(value) in (str, int, bytes, type(None)):
        return (value,)
    return digest(value) if can_be_pickled(value) else id(value)
