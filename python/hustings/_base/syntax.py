"""Parses source code from any thread."""

from __future__ import annotations

import ast
import warnings
from contextlib import suppress

_RETRIES = 20
_QUIET_FILE = "<source read by hustings>"


def quiet_file() -> str:
    """Return a file name under which the compiler gives no warnings, for source that Python has
    compiled before. ``catch_warnings`` in two threads at once could hide all later warnings."""
    warnings.filterwarnings("ignore", module=_QUIET_FILE)
    return _QUIET_FILE


def parse(source: str, file: str) -> ast.Module:
    """Like ``ast.parse``, which in some releases of Python 3.11 and 3.12 raises ``SystemError`` if
    another thread parses meanwhile. A lock would not cover the threads of other libraries."""
    for _ in range(_RETRIES):
        with suppress(SystemError):
            return ast.parse(source, file)
    return ast.parse(source, file)
