"""Findings as tables: data frames of pandas, polars and Arrow with the same columns and types, and
lists for notebooks. None of these libraries is imported before it is asked for."""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import asdict, fields
from importlib import import_module
from typing import TYPE_CHECKING, Any, TypeVar

from ..errors import HustingsError
from .members import html_table

if TYPE_CHECKING:
    import pandas  # type: ignore[import-untyped,unused-ignore]
    import polars
    import pyarrow  # type: ignore[import-untyped,unused-ignore]

ROW_TYPES = {
    "seq": int,
    "at_us": int,
    "node": str,
    "node_name": str,
    "kind": "category",
    "term": int,
    "subject": str,
    "score": float,
    "rank": int,
    "task_id": str,
    "attempt": int,
    "value": float,
    "detail": str,
    "subject_name": str,
}
"""The columns of a frame of events and their types; ``time`` (UTC, microseconds) stands before
them."""

Rows = Sequence[Mapping[str, Any]]


def optional_module(name: str, caller: str) -> Any:
    """An optional module. Raises ``HustingsError`` with the command that installs it."""
    try:
        return import_module(name)
    except ImportError as error:
        package = name.partition(".")[0]
        raise HustingsError(f"{caller} needs {package}: pip install {package}") from error


def pandas_frame(rows: Rows, types: Mapping[str, Any] | None) -> pandas.DataFrame:
    """A frame of pandas; without ``types`` it finds them itself."""
    pd = optional_module("pandas", "to_pandas")
    if types is None:
        frame = pd.DataFrame(list(rows))
    else:
        kinds = {int: "int64", float: "float64", str: "string"}
        dtypes = {name: kinds.get(kind, kind) for name, kind in types.items()}
        columns = _columns(rows, types)
        frame = pd.DataFrame({name: pd.Series(columns[name], dtype=dtypes[name]) for name in types})
    if "at_us" in frame:
        frame.insert(
            0, "time", pd.to_datetime(frame["at_us"], unit="us", utc=True).dt.as_unit("us")
        )
    return frame


def polars_frame(rows: Rows, types: Mapping[str, Any]) -> polars.DataFrame:
    """A frame of polars."""
    pl = optional_module("polars", "to_polars")
    kinds = {int: pl.Int64, float: pl.Float64, str: pl.String, "category": pl.Categorical}
    columns = _columns(rows, types)
    frame = pl.DataFrame(columns, schema={name: kinds[kind] for name, kind in types.items()})
    time = pl.col("at_us").cast(pl.Datetime("us", "UTC")).alias("time")
    ordered: polars.DataFrame = frame.select(time, *types)
    return ordered


def arrow_table(rows: Rows, types: Mapping[str, Any]) -> pyarrow.Table:
    """A table of Arrow."""
    pa = optional_module("pyarrow", "to_arrow")
    words = pa.dictionary(pa.int32(), pa.string())
    kinds = {int: pa.int64(), float: pa.float64(), str: pa.string(), "category": words}
    columns = _columns(rows, types)
    arrays = {"time": pa.array(columns["at_us"], pa.timestamp("us", "UTC"))}
    for name, kind in types.items():
        arrays[name] = pa.array(columns[name], kinds[kind])
    return pa.table(arrays)


def _columns(rows: Rows, types: Mapping[str, Any]) -> dict[str, list[Any]]:
    """Column by column; what a row lacks is missing, or zero where it is a number."""
    zero = {int: 0, float: 0.0}
    return {name: [row.get(name, zero.get(kind)) for row in rows] for name, kind in types.items()}


# --- lists that a notebook shows ------------------------------------------------------------------


T = TypeVar("T")

SHOWN = 20
"""Rows of a table in a notebook; the last ones are shown."""


class Listing(list[T]):
    """A list of one kind of finding, in order."""

    def __init__(self, title: str, items: Iterable[T] = ()) -> None:
        super().__init__(items)
        self._title = title

    def to_dicts(self) -> list[dict[str, Any]]:
        """One flat dictionary per finding."""
        return [_flat(asdict(item)) for item in self]  # type: ignore[call-overload]

    def to_pandas(self) -> pandas.DataFrame:
        """One row per finding, with a ``time`` column (UTC). Needs pandas."""
        return pandas_frame(self.to_dicts(), None)

    def _repr_html_(self) -> str:
        shown = self[-SHOWN:]
        title = f"{len(self)} {self._title}"
        if len(self) > len(shown):
            title += f", the last {len(shown)}"
        if not shown:
            return html_table(title, (), ())
        header = [f.name for f in fields(shown[0])]  # type: ignore[arg-type]
        rows = ([_cell(getattr(item, name)) for name in header] for item in shown)
        return html_table(title, [name.replace("_", " ") for name in header], rows)


def _flat(item: dict[str, Any]) -> dict[str, Any]:
    flat: dict[str, Any] = {}
    for name, value in item.items():
        flat.update(value if isinstance(value, dict) else {name: value})
    return flat


def _cell(value: Any) -> str:
    if value is None:
        return "-"
    return f"{value:.4g}" if isinstance(value, float) else str(value)
