"""Warnings that point at the user's code."""

from __future__ import annotations

import sys
import warnings
from types import FrameType

from ..errors import HustingsWarning


def warn(text: str) -> None:
    """Gives a ``HustingsWarning`` at the line of the user's code."""
    level = 1
    frame: FrameType | None = sys._getframe()
    while frame is not None and frame.f_globals.get("__name__", "").startswith("hustings."):
        level, frame = level + 1, frame.f_back
    warnings.warn(text, HustingsWarning, stacklevel=level)
