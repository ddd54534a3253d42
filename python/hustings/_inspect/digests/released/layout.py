"""Describes arrays and data frames by their contents, whatever their layout in memory."""

from __future__ import annotations

import pickle
import sys
from collections.abc import Mapping
from contextlib import suppress
from types import FunctionType
from typing import Any

from .... import _core
from ...code import cell_value
from ..hashing import hash_of
from ..structure import Digester, digest


def array_parts(value: Any) -> list[Any] | None:
    """Return the parts that make up an array, index, series or frame; ``None`` for other values."""
    kind = type(value)
    package = str(kind.__module__).partition(".")[0]
    if package in _LIBRARIES:
        return _LIBRARIES[package](sys.modules[package], value)
    if (numpy := sys.modules.get("numpy")) is None:
        return None
    if kind is numpy.ndarray or kind is numpy.memmap:
        return ["array", value.shape, repr(value.dtype), _elements(numpy, value)]
    if isinstance(value, numpy.dtype) and value.metadata is None:
        return ["dtype", repr(value)]
    return None


def _elements(numpy: Any, array: Any) -> Any:
    if array.dtype.names:
        # The padding between fields is not initialized.
        return [array[name] for name in array.dtype.names]
    if array.dtype.hasobject:
        return array.ravel().tolist()
    if not array.nbytes:
        return 0
    if array.dtype.char in "gG":  # long doubles have padding too
        return [numpy.format_float_scientific(x) for x in (*array.real.flat, *array.imag.flat)]
    return _core.fingerprint(numpy.ascontiguousarray(array).reshape(-1).view(numpy.uint8))


def _of_pandas(pandas: Any, value: Any) -> list[Any] | None:
    kind = type(value)
    if kind is pandas.DataFrame:
        columns = [_values_of(column) for _, column in value.items()]
        return ["frame", value.columns, value.index, columns, dict(value.attrs)]
    if kind is pandas.Series:
        return ["series", value.name, value.index, _values_of(value), dict(value.attrs)]
    if kind is pandas.MultiIndex:
        return ["levels", list(value.levels), list(value.codes), list(value.names)]
    if isinstance(value, pandas.Index):
        return ["index", value.name, repr(getattr(value, "freq", None)), _values_of(value)]
    if kind is pandas.Categorical:
        return ["categories", value.categories, value.codes, value.ordered]
    if isinstance(value, pandas.api.extensions.ExtensionArray):
        elements = value.asi8 if hasattr(value, "asi8") else value.astype(object).tolist()
        return [kind.__name__, repr(value.dtype), elements]
    return None


def _values_of(column: Any) -> Any:
    is_numpy = isinstance(column.dtype, sys.modules["numpy"].dtype)
    return column.to_numpy() if is_numpy else column.array


def _of_polars(polars: Any, value: Any) -> list[Any] | None:
    if type(value) is polars.Series:
        return ["polars series", value.to_frame()]
    if type(value) is not polars.DataFrame or not hasattr(polars, "CompatLevel"):
        return None
    # The newer format shows where in their buffers the texts are.
    written = value.rechunk().write_ipc_stream(None, compat_level=polars.CompatLevel.oldest())
    return ["polars frame", repr(value.schema), _core.fingerprint(written.getvalue())]


def _of_arrow(arrow: Any, value: Any) -> list[Any] | None:
    if type(value) is arrow.Table:
        return ["arrow table", value.schema, value.num_rows, value.columns]
    if type(value) is arrow.ChunkedArray and value.num_chunks:
        with suppress(arrow.ArrowException):  # too large for one array
            return ["arrow column", arrow.concat_arrays(value.chunks)]
    return None


def _of_torch(torch: Any, value: Any) -> list[Any] | None:
    """The pickle of a storage has its address, so it differs in each process."""
    if type(value) not in (torch.Tensor, torch.nn.Parameter) or "numpy" not in sys.modules:
        return None
    if value.layout != torch.strided or value.is_quantized or value.is_meta or value.is_nested:
        return None
    dense = torch.empty(value.shape, dtype=value.dtype, device="cpu").copy_(value.detach())
    kind = repr((type(value), value.shape, value.dtype, value.device, value.requires_grad))
    return [kind, vars(value), dense.reshape(-1).view(torch.uint8).numpy()]


_LIBRARIES = {"pandas": _of_pandas, "polars": _of_polars, "pyarrow": _of_arrow, "torch": _of_torch}


class _Digester(Digester):
    def _of_object(self, value: Any) -> bytes:
        parts = array_parts(value)
        if parts is None:
            return super()._of_object(value)
        if parts[0] != "frame" and type(parts[-1]) is list and set(map(type, parts[-1])) == {str}:
            parts[-1] = repr(parts[-1])  # much faster than a digest of each
        return hash_of("contents", map(self.of, parts))


class _FoundError(Exception):
    """Ends the search for an array."""


class _Search(pickle.Pickler):
    def reducer_override(self, obj: Any) -> Any:
        is_array = isinstance(obj, getattr(sys.modules.get("numpy"), "ndarray", ()))
        if is_array or str(type(obj).__module__).partition(".")[0] in _LIBRARIES:
            raise _FoundError
        if type(obj) is FunctionType and "<" in obj.__qualname__:
            cells = [cell_value(cell) for cell in obj.__closure__ or ()]
            return tuple, (), [obj.__defaults__, cells]
        return NotImplemented


class _Discard:
    def write(self, data: Any) -> None:
        """Keeps nothing."""


def digest_by_value(value: Any) -> bytes | None:
    """Return a digest for task ids in which layouts do not count; ``None`` without arrays."""
    if not sys.modules.keys().isdisjoint(("numpy", *_LIBRARIES)):
        with suppress(Exception):  # what pickle refuses keeps its usual digest
            try:
                _Search(_Discard(), 5).dump(value)
            except _FoundError:
                return _Digester().of(value)
    return None


def call_by_value(
    call: tuple[Any, ...], used: Mapping[str, bytes], used_by_value: Mapping[str, bytes]
) -> bytes:
    """Like ``digest.call`` for a function, its arguments and keywords; empty without arrays."""
    found = [digest_by_value(part) for part in call]
    if not (used_by_value or any(found)):
        return b""
    parts = [x or digest(part) for x, part in zip(found, call, strict=True)]
    names = [name.encode() + x for name, x in sorted({**used, **used_by_value}.items())]
    return hash_of("call by value", [*parts, *names])
