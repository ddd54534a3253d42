"""Writes and reads the files of ``EventLog.save``: CSV, JSON lines and Parquet."""

from __future__ import annotations

import csv
import io
import json
import os
import re
from collections.abc import Iterable
from pathlib import Path

from .._base.json_text import TooDeepError, parse_json
from .._base.text_file import decode_verbatim
from ..errors import ConfigError
from .cells import SAVED_TYPES, for_csv
from .fields import Row
from .tables import arrow_table, optional_module

SUFFIXES = (".csv", ".jsonl", ".ndjson", ".json", ".parquet")
_HEADER = re.compile(r'^.*?(?:([,;\t|]) *"?at_us\b|\bat_us"? *([,;\t|]))', re.M | re.I)


def write_table(path: Path, table: Iterable[Row]) -> None:
    """Write the format that the suffix names. An error leaves an earlier file as it was."""
    if (suffix := path.suffix.lower()) not in SUFFIXES:
        raise ConfigError(f"path={str(path)!r}: give a name that ends in .csv, .jsonl or .parquet")
    partial = path.with_name(f"events-{os.urandom(8).hex()}.partial")
    try:
        if suffix == ".parquet":
            parquet = optional_module("pyarrow.parquet", "a Parquet file")
            # Arrow takes a path for a URL, and only in UTF-8.
            with partial.open("wb") as binary:
                parquet.write_table(arrow_table(list(table), SAVED_TYPES), binary)
        elif suffix == ".csv":
            # Without the byte order mark, Excel assumes another encoding.
            with partial.open("w", encoding="utf-8-sig", newline="") as file:
                writer = csv.DictWriter(file, ["time", *SAVED_TYPES, "check"])
                writer.writeheader()
                writer.writerows(map(for_csv, table))
        else:
            with partial.open("w", encoding="utf-8") as file:
                file.writelines(json.dumps(row) + "\n" for row in table)
        partial.replace(path)
    finally:
        partial.unlink(missing_ok=True)


def read_table(path: Path) -> list[Row]:
    """Read a file, whatever its suffix. Raises ``ConfigError`` if it has no table of events."""
    data = path.read_bytes()
    try:
        if data.startswith(b"PAR1"):
            parquet = optional_module("pyarrow.parquet", "a Parquet file")
            return list(parquet.ParquetFile(io.BytesIO(data)).read(use_threads=False).to_pylist())
        if data.startswith(b"PK\x03\x04"):
            raise ValueError("it is a workbook or an archive; save it as CSV")
        text = decode_verbatim(data, str(path))
        is_json = text.lstrip().startswith("{") or "json" in path.suffix
        return _json_lines(text) if is_json else _csv(text)
    except ConfigError:
        raise
    except (ValueError, csv.Error) as error:
        raise ConfigError(f"{path}: {error}") from None


def _json_lines(text: str) -> list[Row]:
    rows = []
    for number, line in enumerate(text.split("\n"), 1):
        try:
            rows += [dict(parse_json(line))] if line.strip() else []
        except TooDeepError as error:
            raise ValueError(f"line {number}: {error}") from None
        except (ValueError, TypeError):
            raise ValueError(f"line {number} is no JSON object") from None
    return rows


def _csv(text: str) -> list[Row]:
    if (header := _HEADER.search(text)) is None:
        raise ValueError("no line names the column at_us, so it has no events of hustings")
    lines = io.StringIO(text[header.start() :], newline="")
    reader = csv.DictReader(lines, delimiter=header[1] or header[2], skipinitialspace=True)
    reader.fieldnames = [name.strip().lower() for name in reader.fieldnames or ()]
    return list(reader)
