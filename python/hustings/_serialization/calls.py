"""Encodes a call: its payload, its function, the futures that it waits for, and its digest."""

from __future__ import annotations

import itertools
from collections.abc import Callable, Iterable, Mapping, Sized
from typing import TYPE_CHECKING, Any

from .._core import Client, Future
from ..errors import PayloadTooLargeError
from . import future_arguments, parts
from .capture import digest
from .capture.watch import begin_loop
from .codec import encode_call, encode_pickle
from .parts import bring, forget

if TYPE_CHECKING:
    from .capture.script import CallPacker, Checked, FunctionSnapshot

Inputs = list[tuple[Future[Any], int, str]]
"""The futures among the arguments, each with its position and name."""
EncodedCall = tuple[bytes, "FunctionSnapshot | None", Inputs | None, bytes]
"""Payload, function, inputs and digest. A plain tuple, because each task makes one."""


class Series:
    """The calls of one ``map``. Data is compared once for all of them if no code of the script can
    run in between; a generator or the reader of the results may change it."""

    def __init__(self, iterables: Iterable[Iterable[Any]], buffersize: int | None) -> None:
        is_fixed = buffersize is None and all(map(_is_passive, iterables))
        self.checked: Checked | None = set() if is_fixed else None
        self.seen: set[tuple[int, int]] | None = set() if is_fixed else None
        begin_loop()


def _is_passive(iterable: Iterable[Any]) -> bool:
    """Return True if iterating over it runs no code of the script."""
    package = type(iterable).__module__.partition(".")[0]
    is_container = package in ("builtins", "numpy", "pandas") and isinstance(iterable, Sized)
    return is_container or type(iterable) is itertools.repeat


class CallEncoder:
    """Encodes the calls of one function for one client."""

    __slots__ = ("_client", "_codec", "_function", "_has_id", "_packer", "_pickles")

    def __init__(
        self,
        client: Client,
        codec: str,
        function: Callable[..., Any] | None,
        packer: CallPacker | None,
        *,
        has_id: bool,
    ) -> None:
        """``function`` is ``None`` if only its name is known, and ``packer`` if the function is not
        sent. ``has_id``: the user has chosen the task's id."""
        self._client, self._codec, self._pickles = client, codec, codec == "pickle"
        self._function, self._packer, self._has_id = function, packer, has_id

    def encode(
        self, args: tuple[Any, ...], kwargs: dict[str, Any], series: Series | None, is_child: bool
    ) -> EncodedCall:
        """Encode a call. Only a child task and a task with a chosen id get a digest, by which the
        cluster recognizes a repeated call."""
        checked = futures = inputs = None
        if series is not None:
            checked, parts.here.seen = series.checked, series.seen
        try:
            try:
                payload, snapshot = self.encode_payload(args, kwargs, checked)
            except TypeError:
                # No codec takes a future, so other calls need not be searched for one.
                futures = future_arguments.find_futures((args, kwargs))
                if not futures:
                    raise
            if futures:
                payload, snapshot, inputs = self._encode_without(futures, (args, kwargs), checked)
        finally:
            if series is not None:
                parts.here.seen = None
        if not (is_child or self._has_id):
            return payload, snapshot, inputs, b""
        if futures:
            names = [(path, _name_of(x, as_asked=is_child)) for path, x in futures.items()]
            args, kwargs = future_arguments.replace((args, kwargs), names)
        return payload, snapshot, inputs, digest_of(self._function, snapshot, args, kwargs)

    def encode_payload(
        self, args: tuple[Any, ...], kwargs: dict[str, Any], checked: Checked | None
    ) -> tuple[bytes, FunctionSnapshot | None]:
        """Return the payload of a call without futures, and the function to send. Large buffers
        and globals are uploaded separately."""
        packer, client = self._packer, self._client
        if not self._pickles:
            payload = encode_call(self._codec, args, kwargs)
            return payload, None if packer is None else _function_alone(packer, checked)
        try:
            if packer is None:
                payload = encode_pickle(args, kwargs, share=parts.set_aside, reset=forget)[0]
                return bring(client, payload), None
            payload, snapshot = packer.pack(args, kwargs, checked)
            if snapshot is None or not snapshot.pieces:
                return bring(client, payload), snapshot
            try:
                more = snapshot.parts_at(client)
            except PayloadTooLargeError:
                if not packer.rely_on_import():
                    raise
                forget()
                return self.encode_payload(args, kwargs, checked)
            return bring(client, payload, more), snapshot
        except BaseException:
            forget()
            raise

    def _encode_without(
        self,
        futures: Mapping[future_arguments.Path, Future[Any]],
        call: future_arguments.Call,
        checked: Checked | None,
    ) -> tuple[bytes, FunctionSnapshot | None, Inputs]:
        args, kwargs = future_arguments.replace(call, [(path, None) for path in futures])
        payload, snapshot = self.encode_payload(args, kwargs, checked)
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


def _name_of(future: Future[Any], *, as_asked: bool) -> str:
    """Return the text that stands for a future in the digest of a call.

    ``as_asked``: with the id that was submitted, which for a child is the same in every attempt.
    """
    return f"the value of task {future._asked_id if as_asked else future.task_id}"
