"""Converts events to the cells of a table and back, whatever pandas or a spreadsheet did to them.

Both read text such as ``007`` as a number, and a spreadsheet runs ``=1+1``; so in a CSV file such
text follows an apostrophe. So does a formula within a text, where a spreadsheet that expects
another separator would begin a cell. A checksum finds the changes that cannot be undone.
"""

from __future__ import annotations

import contextlib
import json
import math
import re
import zlib
from collections.abc import Iterable, Iterator, Mapping
from datetime import datetime, timedelta, timezone
from typing import Any

from .._base.json_text import parse_json
from ..errors import ConfigError
from .fields import Row
from .layout import Layout
from .tables import ROW_TYPES

SAVED_TYPES = {**ROW_TYPES, "cause": str, "name": str, "groups": str, "layout": str}
_TEXTS = [column for column, kind in SAVED_TYPES.items() if kind not in (int, float)]
_CHECKED = [x for x, kind in SAVED_TYPES.items() if kind is not float and x != "layout"]
_FORMULA = r"=+\-@\uff1d\uff0b\uff0d\uff20"
"""The signs that begin one, also in full width."""
_SEPARATORS = r";\t\n-\r\x1c-\x1e\x85\u2028\u2029"
_INNER_FORMULA = re.compile(rf"""(?<=[{_SEPARATORS}])(?=(?:[^\S{_SEPARATORS}]|")*[{_FORMULA}'])""")
_INNER_APOSTROPHE = re.compile(rf"(?<=[{_SEPARATORS}])'")
_MISREAD = re.compile(
    rf"[\s{_FORMULA}'#<].*|.*\s|[\d.][\d\s.,:/e%+-]*|n/?a|nan|null|none|true|false|inf|infinity",
    re.IGNORECASE | re.DOTALL,
)
_EPOCH, _MICROSECOND = datetime(1970, 1, 1, tzinfo=timezone.utc), timedelta(microseconds=1)
_ID_DIGITS = 16
_REMEDY = "a spreadsheet does that; use the file as it was written, or import its columns as text"


def to_cells(rows: Iterable[Row], layout: Layout) -> Iterator[Row]:
    """Yield rows of numbers and text. The first one has the layout."""
    for index, row in enumerate(rows):
        cells = {x: row.get(x, None if x in _TEXTS else 0) for x in SAVED_TYPES}
        groups = json.dumps(row["groups"]) if row["groups"] else ""
        yield {**cells, "groups": groups, "layout": "" if index else layout.to_json()}


def for_csv(cells: Row) -> Row:
    """Protect the text, and add the checksum and the time, which no spreadsheet rounds."""
    time = (_EPOCH + cells["at_us"] * _MICROSECOND).isoformat(timespec="microseconds")
    # The checksum does not cover the layout, so that has JSON's own escape.
    cells = {**cells, "layout": cells["layout"].replace(";", "\\u003b")}
    quoted = {x: _protect(cells[x]) for x in _TEXTS if cells[x]}
    check = f"{_checksum(cells)}_{cells['score'] + cells['value']:.3g}"
    return {"time": time, **cells, **quoted, "check": check}


def _protect(text: str) -> str:
    return "'" * bool(_MISREAD.fullmatch(text)) + _INNER_FORMULA.sub("'", text)


def from_cells(table: Iterable[Mapping[str, Any]]) -> tuple[list[Row], Layout]:
    """Return the events of a table. Raises ``ConfigError`` for a row that was damaged."""
    rows: dict[object, Row] = {}
    layout = Layout()
    for number, cells in enumerate(table, 1):
        if lacking := [x for x in ("at_us", "node", "kind") if x not in cells]:
            raise ConfigError(
                f"events: the table has no column {lacking[0]!r}, only {str(list(cells))[:200]}; "
                "EventLog.load(path) also reads files with other separators"
            )
        if any(isinstance(x, (list, dict)) or _text(x).strip() for x in cells.values()):
            try:
                # Files that were saved one after the other and then joined have rows in common.
                row = rows[cells.get("check") or number, cells.get("time")] = _read_row(cells)
                layout = Layout.from_json(text) if (text := row.pop("layout")) else layout
            except (json.JSONDecodeError, KeyError, TypeError):
                raise ConfigError(
                    f"events, row {number}: its layout or groups were changed"
                ) from None
            except RecursionError:
                raise ConfigError(f"events, row {number}: a cell is nested too deeply") from None
            except ValueError as error:
                raise ConfigError(f"events, row {number}: {error}") from None
    return list(rows.values()), layout


def _read_row(cells: Mapping[str, Any]) -> Row:
    check = _text(cells.get("check")).strip()
    row: Row = {}
    for column, kind in SAVED_TYPES.items():
        text = _text(cells.get(column))
        if kind in (int, float):
            number = _number(column, text)
            row[column] = int(number) if kind is int else number
        else:
            row[column] = text.removeprefix("'") if "check" in cells else text
    row["at_us"] = _exact_time(row["at_us"], cells)
    if not row["kind"] or ("check" in cells and not check):
        raise ValueError("it is incomplete, or no event")
    if check:
        checksum, _, total = check.partition("_")
        is_near = math.isclose(
            row["score"] + row["value"], float(total), rel_tol=0.01, abs_tol=1e-6
        )
        if checksum != (found := _checksum(row)):
            # Only now, since such apostrophes are part of the text in files of earlier releases.
            row |= {x: _INNER_APOSTROPHE.sub("", row[x]) for x in _TEXTS}
            found = _checksum(row)
        if checksum != found or not is_near:
            raise ValueError(
                f"a name, a time or a number was changed since it was saved; {_REMEDY}"
            )
    else:
        for column in ("node", "subject"):
            if row[column].isdigit():
                row[column] = row[column].zfill(_ID_DIGITS)
            elif "E+" in row[column]:
                raise ValueError(f"the id {row[column]} was rounded as a number; {_REMEDY}")
    row.update(subject=row["subject"] or None, task_id=row["task_id"] or None)
    row["groups"] = parse_json(row["groups"] or "[]")
    if "cause" not in cells:
        del row["cause"]  # so that the typed fields are read from the detail
    return row


def _text(cell: Any) -> str:
    if isinstance(cell, float):
        return "" if math.isnan(cell) else str(int(cell) if cell.is_integer() else cell)
    return "" if cell is None else json.dumps(cell) if isinstance(cell, list) else str(cell)


def _number(column: str, text: str) -> float:
    if SAVED_TYPES[column] is int and re.fullmatch(r"[1-9]\d{0,2}([,.\s]\d{3})+", text):
        text = re.sub(r"\D", "", text)
    with contextlib.suppress(ValueError):
        if math.isfinite(number := float(text.replace(",", ".") or 0)):
            return number
    raise ValueError(f"{column}={text[:40]!r} is no plain number; {_REMEDY}")


def _exact_time(at_us: int, cells: Mapping[str, Any]) -> int:
    """A spreadsheet keeps 15 of the 16 digits of ``at_us``, or as few as it shows."""
    if zeros := len(str(at_us)) - len(str(at_us).rstrip("0")):
        with contextlib.suppress(ValueError, TypeError):
            exact = (datetime.fromisoformat(_text(cells.get("time"))) - _EPOCH) // _MICROSECOND
            return exact if abs(exact - at_us) < 10**zeros else at_us
        if zeros >= 9 and at_us > 1e15:
            raise ValueError(f"at_us was rounded to {at_us:g}; {_REMEDY}")
    return at_us


def _checksum(row: Row) -> str:
    """Blanks and line ends do not count, since editors change them."""
    text = "|".join("".join(str(row[column] or "").split()) for column in _CHECKED)
    return f"x{zlib.crc32(text.encode()):08x}"
