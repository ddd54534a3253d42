"""Writes and reads a file of saved calls. Tests keep such files, so later releases must read them.

A file is compressed by gzip. After its first line, each ``SavedCall`` of ``client.proto`` follows
its length in eight bytes.
"""

from __future__ import annotations

import gzip
import os
import re
import zlib
from collections.abc import Iterable, Iterator
from pathlib import Path

from .._base.warning import warn
from ..errors import ConfigError

_FIRST_LINE = b"hustings journals 1\n"
_OTHER_FORMATS = re.compile(r"\.(csv|tsv|(nd)?jsonl?|parquet|xlsx|txt|html?|xml|ya?ml|pdf|png|zip)")


def write(path: str | os.PathLike[str], calls: Iterable[bytes]) -> int:
    """Replace the file once all calls are written, and return their number."""
    if _OTHER_FORMATS.fullmatch(Path(path).suffix.lower()):
        warn(f"{os.fspath(path)} will be gzip, as all journals are; give a name that ends in .gz")
    partial, count = Path(path).parent / f"journals-{os.urandom(8).hex()}.partial", 0
    try:
        partial.touch(0o600)
        with gzip.open(partial, "wb", 1) as file:
            file.write(_FIRST_LINE)
            for call in calls:
                file.writelines([len(call).to_bytes(8, "big"), call])
                count += 1
        partial.replace(path)
    finally:
        partial.unlink(missing_ok=True)
    return count


def read(path: str | os.PathLike[str]) -> Iterator[bytes]:
    """Yield the calls of a file."""
    try:
        with gzip.open(path) as file:
            if file.read(len(_FIRST_LINE)) != _FIRST_LINE:
                raise OSError("it has another format")
            while length := file.read(8):
                yield file.read(int.from_bytes(length, "big"))
    except (OSError, EOFError, OverflowError, MemoryError, zlib.error) as error:
        raise ConfigError(f"{os.fspath(path)} cannot be read as saved journals: {error}") from None
