"""Reads the text files that people write, whichever editor, system or spreadsheet saved them."""

from __future__ import annotations

import json
import os
from pathlib import Path

from ..errors import ConfigError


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
    return decode_verbatim(data, name).replace("\r\n", "\n").replace("\r", "\n")


def decode_verbatim(data: bytes, name: str) -> str:
    """Like :func:`decode_text`, but line ends stay as they are, as the cells of a CSV file need."""
    try:
        # It goes by the byte-order mark, or else by the zeros beside the first ASCII letter.
        return data.decode(json.detect_encoding(data))
    except UnicodeDecodeError as error:
        line = error.object.count(b"\n", 0, error.start) + 1
        found, encoding = error.object[error.start], error.encoding.upper()
        raise ConfigError(
            f"{name}, line {line}: byte {found:02x} is not {encoding}; save the file as UTF-8"
        ) from None
