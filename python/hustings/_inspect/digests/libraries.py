"""Describes the values whose pickles depend on their layout in memory or on a version.

A description is a list of plain values, and of further values that this table describes. Stored
digests depend on it, so a change needs a feature level.
"""

from __future__ import annotations

import array
import importlib
import marshal
import pickle
import re
import sys
from collections.abc import Callable
from typing import Any

from ... import _core
from ..kinds import are_scalars, package_of
from .released.layout import array_parts

Parts = list[Any] | None
_ROWS = 1 << 16
"""Values of a column that are converted at once."""
_INEXACT = re.compile(r"\[ns|_union<")


def describe(value: Any) -> Parts:
    """Return the parts of a value; ``None`` if the table has no rule for it."""
    package = package_of(type(value))
    return TABLE[package](sys.modules[package], value) if package in TABLE else None


def _of_numpy(numpy: Any, value: Any) -> Parts:
    if isinstance(value, numpy.dtype):
        fields = [[name, value[name]] for name in value.names or ()]
        return ["dtype", fields or value.subdtype or value.str, dict(value.metadata or {})]
    if isinstance(value, numpy.generic):
        # An array would drop the trailing zeros of a text.
        return ["scalar", numpy.asarray(value), value.nbytes]
    if type(value).__name__ == "MaskedArray":
        return ["masked", value.data, numpy.ma.getmaskarray(value), value.fill_value]
    parts = array_parts(value)
    return parts and ["array", value.shape, value.dtype, _condensed(parts[-1])]


def _of_pandas(pandas: Any, value: Any) -> Parts:
    if type(value) is pandas.Timestamp:
        return ["timestamp", value.isoformat(), value.unit, str(value.tz)]
    if not isinstance(value, pandas.api.extensions.ExtensionArray) or hasattr(value, "codes"):
        return array_parts(value)
    if str(value.dtype) == "str":  # pandas 2 keeps the same texts as objects
        return describe(value.astype(object))
    if isinstance(value.dtype, pandas.ArrowDtype):
        return ["arrow-backed", value.__arrow_array__()]
    elements = value.asi8 if hasattr(value, "asi8") else value.astype(object).tolist()
    return ["extension", str(value.dtype), _condensed(elements)]


def _of_polars(polars: Any, value: Any) -> Parts:
    if type(value) is polars.DataFrame:
        return ["polars frame", value.height, value.get_columns()]
    if type(value) is not polars.Series:
        return None
    kind, valid = value.dtype, value.drop_nulls()
    name = kind.base_type().__name__
    details = [getattr(kind, x, None) for x in ("time_unit", "time_zone", "precision", "scale")]
    if name == "Struct":
        parts = [valid.struct.field(x) for x in valid.struct.fields]
    elif name in ("List", "Array"):
        lists = valid.arr.to_list() if name == "Array" else valid
        lengths = lists.list.len().cast(polars.Int64)
        parts = [getattr(kind, "size", None), lengths, lists.filter(lengths > 0).explode()]
    elif name == "String":
        joined = _in_slices(valid, lambda x: _condensed([x.str.join("").item()]))
        parts = [valid.str.len_bytes().cast(polars.Int64), joined]
    elif kind.is_float() or kind.is_temporal() or name in ("Int8", "Int16", "Int32", "Int64"):
        numbers = valid.to_physical().cast(polars.Float64 if kind.is_float() else polars.Int64)
        parts = _in_slices(numbers, _polars_numbers)
    else:
        parts = _in_slices(valid, lambda x: _condensed(x.to_list()))
        parts += [kind.categories.to_list()] if name == "Enum" else []
    nulls = value.is_null().arg_true().cast(polars.Int64) if value.null_count() else None
    return ["polars series", value.name, name, details, len(value), nulls, parts]


def _polars_numbers(series: Any) -> int:
    if "numpy" in sys.modules:
        return _core.fingerprint(series.to_numpy().tobytes())
    code = "d" if series.dtype.is_float() else "q"
    return _core.fingerprint(array.array(code, series.to_list()).tobytes())


def _of_arrow(arrow: Any, value: Any) -> Parts:
    if isinstance(value, (arrow.Table, arrow.RecordBatch)):
        fields = [[x.name, x.nullable, x.metadata] for x in value.schema]
        return [type(value).__name__, fields, value.schema.metadata, len(value), value.columns]
    if isinstance(value, arrow.ChunkedArray):
        return ["arrow column", str(value.type), _in_slices(value, lambda x: x.combine_chunks())]
    if not isinstance(value, arrow.Array):
        return None
    kind, types = value.type, arrow.types
    if isinstance(value, arrow.ExtensionArray):
        return ["arrow extension", kind, value.storage]
    try:
        # The bytes below nulls are not initialized.
        valid = value.drop_null()
        nulls = value.is_null() if value.null_count else None
        if types.is_dictionary(kind):
            parts = [valid.dictionary, valid.indices]
        elif types.is_struct(kind):
            parts = valid.flatten()
        elif hasattr(valid, "value_lengths") and not types.is_map(kind):
            parts = [valid.value_lengths(), valid.flatten()]
        elif str(kind).removeprefix("large_") in ("string", "binary") and len(valid):
            parts = _arrow_texts(valid.cast("large_binary"))
        elif types.is_primitive(kind) and len(valid):
            valid = valid.cast("uint8") if types.is_boolean(kind) else valid
            width = valid.type.bit_width // 8
            used = valid.buffers()[1].slice(valid.offset * width, len(valid) * width)
            parts = [_core.fingerprint(memoryview(used).cast("B"))]
        else:
            parts = _in_slices(valid, lambda x: _condensed(x.to_pylist()))
    except arrow.ArrowNotImplementedError:
        nulls, parts = None, value.to_pylist()
    return ["arrow array", str(kind), len(value), nulls, parts]


def _arrow_texts(texts: Any) -> list[Any]:
    """Return the lengths of these texts, and a hash of all their bytes."""
    _, offsets, data = texts.buffers()
    ends = memoryview(offsets.slice(8 * texts.offset, 8 * len(texts) + 8)).cast("q")
    size = ends[-1] - ends[0]
    lengths = importlib.import_module("pyarrow.compute").binary_length(texts)
    return [lengths, size and _core.fingerprint(memoryview(data.slice(ends[0], size)).cast("B"))]


def _in_slices(column: Any, convert: Callable[[Any], Any]) -> list[Any]:
    return [convert(column.slice(at, _ROWS)) for at in range(0, len(column), _ROWS)]


def _condensed(values: Any) -> Any:
    """Replace a list of numbers and texts by its hash, which is much faster than one of each."""
    is_flat = type(values) is list and are_scalars(values)
    return _core.fingerprint(marshal.dumps(values, 2)) if is_flat else values


def _of_pathlib(pathlib: Any, value: Any) -> Parts:
    return [type(value).__name__, value.parts] if isinstance(value, pathlib.PurePath) else None


TABLE: dict[str, Callable[[Any, Any], Parts]] = {
    "fractions": lambda _, value: ["fraction", value.numerator, value.denominator],
    "numpy": _of_numpy,
    "pandas": _of_pandas,
    "pathlib": _of_pathlib,
    "polars": _of_polars,
    "pyarrow": _of_arrow,
    "torch": lambda _, value: array_parts(value),
}


def omitted(value: Any, *, is_stable: bool) -> Parts:
    """Return what the stable or the released description of a value leaves out, for cache keys.

    ``None`` keeps the stored digest of a value. Where a whole kind of values has shared digests,
    each has parts here, since the result under its former key may be that of another.
    """
    package = package_of(type(value))
    if package == "numpy":
        return _omitted_of_numpy(sys.modules[package], value, is_stable=is_stable)
    if package == "pandas":
        return _omitted_of_pandas(sys.modules[package], value, is_stable=is_stable)
    if package == "pyarrow" and is_stable:
        return _omitted_of_arrow(sys.modules[package], value)
    return None


def _omitted_of_numpy(numpy: Any, value: Any, *, is_stable: bool) -> Parts:
    if type(value).__name__ == "MaskedArray":
        return ["hard mask"] if value.hardmask else None
    if not is_stable:
        if type(value) in (numpy.ndarray, numpy.memmap):
            return _metadata_in(value.dtype) or None
        is_described = isinstance(value, numpy.dtype) and value.metadata is None
        return (_metadata_in(value) or None) if is_described else None
    if not isinstance(value, numpy.dtype) or value.names is None:
        return None
    places = [value.fields[name][1:] for name in value.names]
    return [value.str, value.type.__name__, value.isalignedstruct, places]


def _metadata_in(dtype: Any) -> list[Any]:
    inner = [dtype.base] if dtype.subdtype else [dtype[name] for name in dtype.names or ()]
    found = list(map(_metadata_in, inner))
    return [dict(dtype.metadata or {}), found] if dtype.metadata or any(found) else []


def _omitted_of_pandas(pandas: Any, value: Any, *, is_stable: bool) -> Parts:
    if type(value) in (pandas.DataFrame, pandas.Series):
        return None if value.flags.allows_duplicate_labels else ["unique labels"]
    if isinstance(value, pandas.Index) and (step := getattr(value, "freq", None)) is not None:
        # Only a custom step has a calendar, which has its holidays and its days of the week.
        if (calendar := getattr(step, "calendar", None)) is not None:
            return [calendar.weekmask, calendar.holidays, step.normalize]
        return ["normalized"] if step.normalize else None
    if type(value) is pandas.arrays.SparseArray and value.kind != "integer":
        return [value.kind]
    if type(value).__name__ == "ArrowExtensionArray" and not is_stable:
        return [value.__arrow_array__()] if str(value.dtype).startswith("time64[ns]") else None
    return None


def _omitted_of_arrow(arrow: Any, value: Any) -> Parts:
    if not isinstance(value, arrow.Array):
        return None
    kind = value.type
    is_converted = arrow.types.is_map(kind) or str(kind).startswith("run_end_encoded")
    # Python's objects have no nanoseconds, and do not tell the members of a union apart.
    if arrow.types.is_union(kind) or (is_converted and _INEXACT.search(str(kind))):
        return [_core.fingerprint(pickle.dumps(arrow.concat_arrays([value]), 5))]
    metadata = [kind.field(at).metadata for at in range(kind.num_fields)]
    return metadata if any(metadata) else None


def released_or_exact(value: Any) -> Parts:
    """Return the released description, unless different values share that: those of Arrow's lists
    and dictionaries in pandas, whose integers it rounds."""
    if type(value).__name__ == "ArrowExtensionArray":
        kind = value.dtype.pyarrow_dtype
        if kind.num_fields or hasattr(kind, "value_type") or hasattr(kind, "storage_type"):
            return describe(value)
    return array_parts(value)
