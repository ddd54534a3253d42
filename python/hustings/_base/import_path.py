"""An import path as one text. Unlike in ``PYTHONPATH``, its entries may contain the separator."""

from __future__ import annotations

import os
from collections.abc import Iterable

_ESCAPED = f"%{ord(os.pathsep):X}"


def join_entries(entries: Iterable[str]) -> str:
    """Return the text for :func:`split_entries`."""
    return os.pathsep.join(x.replace("%", "%25").replace(os.pathsep, _ESCAPED) for x in entries)


def split_entries(text: str) -> list[str]:
    """Return the entries that are not empty."""
    entries = filter(None, text.split(os.pathsep))
    return [x.replace(_ESCAPED, os.pathsep).replace("%25", "%") for x in entries]
