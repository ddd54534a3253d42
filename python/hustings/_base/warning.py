"""Warnings that point at the user's code, and plain notices."""

from __future__ import annotations

import contextlib
import sys
import warnings
from types import FrameType

from ..errors import HustingsWarning


def say(text: str) -> None:
    """Print a notice to stderr."""
    with contextlib.suppress(OSError, ValueError):  # stderr is closed
        print(f"hustings: {text}", file=sys.stderr, flush=True)


def warn(text: str) -> None:
    """Gives a ``HustingsWarning`` at the line of the user's code."""
    level = 1
    frame: FrameType | None = sys._getframe()
    while frame is not None and frame.f_globals.get("__name__", "").startswith("hustings."):
        level, frame = level + 1, frame.f_back
    warnings.warn(text, HustingsWarning, stacklevel=level)
