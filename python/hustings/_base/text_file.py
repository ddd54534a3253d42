"""Reads the text files that people write, whichever editor, system or spreadsheet saved them."""

from __future__ import annotations

import codecs
import os
from pathlib import Path

from ..errors import ConfigError

_MARKS = (
    # The mark of UTF-32 begins with that of UTF-16.
    (codecs.BOM_UTF32_LE, "utf-32"),
    (codecs.BOM_UTF32_BE, "utf-32"),
    (codecs.BOM_UTF16_LE, "utf-16"),
    (codecs.BOM_UTF16_BE, "utf-16"),
    (codecs.BOM_UTF8, "utf-8-sig"),
)


def read_text(path: str | os.PathLike[str], limit: int) -> str:
    """The text of a file of at most ``limit`` bytes, without its byte-order mark and with ``\\n``
    between its lines.

    Raises:
        ConfigError: It cannot be read, is larger, or is not text in UTF-8 or UTF-16.
    """
    try:
        with Path(path).open("rb") as file:
            data = file.read(limit + 1)
    except (OSError, ValueError) as error:
        reason = error.strerror if isinstance(error, OSError) else error
        raise ConfigError(f"{path}: {reason}") from error
    if len(data) > limit:
        raise ConfigError(f"{path} has more than {limit} bytes, the limit")
    return decode_text(data, str(path))


def decode_text(data: bytes, name: str) -> str:
    """The same for bytes that are there already; ``name`` says in errors where they came from."""
    encoding = next((encoding for mark, encoding in _MARKS if data.startswith(mark)), None)
    if encoding is None:
        # Without a mark UTF-16 shows itself by the zeros beside its ASCII letters.
        zeros = data[:2].find(0)
        encoding = {0: "utf-16-be", 1: "utf-16-le"}.get(zeros, "utf-8")
    try:
        text = data.decode(encoding)
    except UnicodeDecodeError as error:
        line = data.count(b"\n", 0, error.start) + 1
        found = data[error.start : error.start + 1].hex()
        raise ConfigError(
            f"{name}, line {line}: byte {found} is not {encoding.upper()}; save the file as UTF-8"
        ) from None
    return text.replace("\r\n", "\n").replace("\r", "\n")
