"""Encodes a call: its payload, its function, the futures that it waits for, and its digest."""

from __future__ import annotations

import itertools
from collections.abc import Callable, Iterable, Mapping, Sized
from typing import TYPE_CHECKING, Any

from .._core import Client, Future
from .._inspect.digests.released import digest
from .._inspect.digests.released.layout import call_by_value
from ..errors import PayloadTooLargeError
from . import future_arguments, input_classes, parts
from .capture.watch import begin_loop
from .codec import encode_call
from .parts import bring, forget
from .repeated import ArgumentPickler, Pickled, pickle_whole

if TYPE_CHECKING:
    from .capture.script import CallPacker, Checked, FunctionSnapshot

WITH_GLOBALS, BY_VALUE, STABLE = range(3)
"""The versions of a child's digest: the first, and those of the feature levels 10 and 14."""
Inputs = list[tuple[Future[Any], int, str]]
"""The futures among the arguments, each with its position and name."""
EncodedCall = tuple[bytes, "FunctionSnapshot | None", Inputs | None, bytes]
"""Payload, function, inputs and digest. A plain tuple, because each task makes one."""


class Series:
    """The calls of one ``map``. Data is compared once for all of them if no code of the script can
    run in between; a generator or the reader of the results may change it."""

    def __init__(self, iterables: Iterable[Iterable[Any]], buffersize: int | None) -> None:
        is_fixed = buffersize is None and are_passive(iterables)
        self.checked: Checked | None = set() if is_fixed else None
        self.seen: set[tuple[int, int]] | None = set() if is_fixed else None
        self.identity = object() if is_fixed else None
        self.pickler: ArgumentPickler | None = None
        self.digests: dict[Any, tuple[Any, Any]] | None = {} if is_fixed else None
        self.plain: tuple[Callable[..., Future[Any]], FunctionSnapshot | None, object] | None = None
        """The send function, snapshot and state of the last call, if it needed nothing but the
        pickle of its numbers. The next call with numbers has the same."""
        begin_loop()


def are_passive(iterables: Iterable[Iterable[Any]]) -> bool:
    """Return True if iterating over them runs no code of the script."""
    return all(map(_is_passive, iterables))


def _is_passive(iterable: Iterable[Any]) -> bool:
    package = type(iterable).__module__.partition(".")[0]
    is_container = package in ("builtins", "numpy", "pandas") and isinstance(iterable, Sized)
    return is_container or type(iterable) is itertools.repeat


class CallEncoder:
    """Encodes the calls of one function for one client."""

    __slots__ = (
        "_client",
        "_codec",
        "_function",
        "_had_futures",
        "_has_id",
        "_is_cached",
        "_is_compared",
        "_packer",
        "_pickle",
        "_pickles",
    )

    def __init__(
        self,
        client: Client,
        codec: str,
        function: Callable[..., Any] | None,
        packer: CallPacker | None,
        *,
        has_id: bool,
        has_key: bool,
        is_cached: bool,
    ) -> None:
        """``function`` is ``None`` if only its name is known, and ``packer`` if the function is not
        sent. ``has_id``: the user has chosen the task's id. ``has_key``: only equal calls join."""
        self._client, self._codec, self._pickles = client, codec, codec == "pickle"
        self._function, self._packer = function, packer
        self._has_id, self._is_compared, self._is_cached = has_id, has_id or has_key, is_cached
        self._had_futures = False
        self._pickle: Callable[..., Pickled] = pickle_whole
        # The executor searches the payloads of dask, which therefore stay in one piece.
        if getattr(function, "__module__", None) != "dask.local":
            self._pickle = ArgumentPickler(client, is_fixed=False).pickle

    def encode(
        self,
        args: tuple[Any, ...],
        kwargs: dict[str, Any],
        series: Series | None,
        is_child: bool,
        version: int = WITH_GLOBALS,
    ) -> EncodedCall:
        """Encode a call. Only a child and a task with a chosen id or key get a digest, by which the
        cluster recognizes a repeated call. ``version``: that of a child's digest."""
        checked = futures = inputs = None
        pickle_call = self._pickle
        if series is not None:
            checked, parts.here.seen = series.checked, series.seen
            if checked is not None:
                series.pickler = series.pickler or ArgumentPickler(self._client, is_fixed=True)
                pickle_call = series.pickler.pickle
        try:
            # No codec takes a future, so most calls need no search. After a call with futures the
            # search comes first, since a failed encoding costs several times as much.
            if self._had_futures:
                futures = future_arguments.find_futures((args, kwargs))
            try:
                if not futures:
                    payload, snapshot = self.encode_payload(args, kwargs, checked, pickle_call)
            except TypeError:
                futures = future_arguments.find_futures((args, kwargs))
                if not futures:
                    raise
            self._had_futures = bool(futures)
            if futures:
                # Stored digests of children and of calls with an id lack these classes.
                with_classes = self._is_cached or not (self._has_id or (is_child and not version))
                payload, snapshot, inputs = self._encode_without(
                    futures, (args, kwargs), checked, pickle_call, with_classes=with_classes
                )
        finally:
            if series is not None:
                parts.here.seen = None
        if not (is_child or self._is_compared):
            return payload, snapshot, inputs, b""
        if futures:
            args, kwargs = _with_names((args, kwargs), as_asked=is_child)
        if version and not self._has_id:
            return (
                payload,
                snapshot,
                inputs,
                _digest_of_child((self._function, args, kwargs), version),
            )
        return payload, snapshot, inputs, digest_of(self._function, snapshot, args, kwargs)

    def encode_payload(
        self,
        args: tuple[Any, ...],
        kwargs: dict[str, Any],
        checked: Checked | None,
        pickle_call: Callable[..., Pickled] = pickle_whole,
    ) -> tuple[bytes, FunctionSnapshot | None]:
        """Return the payload of a call without futures, and the function to send. Large buffers
        and globals are uploaded separately."""
        packer, client = self._packer, self._client
        if not self._pickles:
            payload = encode_call(self._codec, args, kwargs, self._function)
            return payload, None if packer is None else _function_alone(packer, checked)
        try:
            if packer is None:
                payload = pickle_call(args, kwargs, None)[0]
                return bring(client, payload), None
            payload, snapshot = packer.pack(args, kwargs, checked, pickle_call)
            if snapshot is None or not snapshot.pieces:
                return bring(client, payload), snapshot
            try:
                more = snapshot.parts_at(client)
            except PayloadTooLargeError:
                if not packer.rely_on_import():
                    raise
                forget()
                return self.encode_payload(args, kwargs, checked, pickle_call)
            return bring(client, payload, more), snapshot
        except BaseException:
            forget()
            raise

    def _encode_without(
        self,
        futures: Mapping[future_arguments.Path, Future[Any]],
        call: future_arguments.Call,
        checked: Checked | None,
        pickle_call: Callable[..., Pickled],
        *,
        with_classes: bool,
    ) -> tuple[bytes, FunctionSnapshot | None, Inputs]:
        placeholders = dict.fromkeys(futures)
        if with_classes and self._pickles and self._packer is not None:
            placeholders = {at: input_classes.placeholder_of(x) for at, x in futures.items()}
        args, kwargs = future_arguments.replace(call, placeholders.items())
        payload, snapshot = self.encode_payload(args, kwargs, checked, pickle_call)
        shift = self._pickles and self._packer is not None and self._packer.is_carried
        inputs = [(x, *future_arguments.place_of(at, kwargs, shift)) for at, x in futures.items()]
        return payload, snapshot, inputs


def _function_alone(packer: CallPacker, checked: Checked | None) -> FunctionSnapshot:
    if checked:
        return next(iter(checked))  # it does not depend on the arguments
    snapshot = packer.pack_function()
    if checked is not None:
        checked.add(snapshot)
    return snapshot


def digest_of(
    function: Callable[..., Any] | None,
    snapshot: FunctionSnapshot | None,
    args: tuple[Any, ...],
    kwargs: dict[str, Any],
) -> bytes:
    """Return the digest that identifies a call; it is the same in every process."""
    return digest.call(function, {} if snapshot is None else snapshot.used, args, kwargs)


def _digest_of_child(call: tuple[Any, ...], version: int) -> bytes:
    from .._inspect.digests.released.by_value import ValueDigester
    from .._inspect.digests.stable import Digester

    return (Digester() if version == STABLE else ValueDigester()).of(call)


def stable_digest(
    function: Callable[..., Any] | None,
    snapshot: FunctionSnapshot | None,
    call: future_arguments.Call,
    *,
    has_inputs: bool,
) -> bytes:
    """Like :func:`digest_of`, but only code depends on the version of Python."""
    from .._inspect.digests.stable import Digester

    call = _with_names(call, as_asked=False) if has_inputs else call
    try:
        return Digester().of((function, *call, {} if snapshot is None else snapshot.used_stable))
    except RecursionError:  # the other digests identify it
        return b""


def digest_by_value(
    function: Callable[..., Any] | None,
    snapshot: FunctionSnapshot | None,
    call: future_arguments.Call,
    *,
    has_inputs: bool,
) -> bytes:
    """Like :func:`digest_of`, but the layout of arrays does not count; empty if there are none."""
    call = _with_names(call, as_asked=False) if has_inputs else call
    used = ({}, {}) if snapshot is None else (snapshot.used, snapshot.used_by_value)
    return call_by_value((function, *call), *used)


def _with_names(call: future_arguments.Call, *, as_asked: bool) -> future_arguments.Call:
    futures = future_arguments.find_futures(call).items()
    made: future_arguments.Call = future_arguments.replace(
        call, [(path, _name_of(x, as_asked=as_asked)) for path, x in futures]
    )
    return made


def _name_of(future: Future[Any], *, as_asked: bool) -> str:
    """Return the text that stands for a future in the digest of a call.

    ``as_asked``: with the id that was submitted, which for a child is the same in every attempt.
    """
    return f"the value of task {future._asked_id if as_asked else future._id}"
