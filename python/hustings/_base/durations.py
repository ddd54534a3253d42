"""Durations as users give them: seconds, a ``timedelta``, or text such as ``"1h30m"``."""

from __future__ import annotations

import re
import reprlib
from datetime import timedelta

Duration = float | timedelta | str
"""Seconds, a ``timedelta``, or text such as ``"15m"``."""

MAX_S = 366 * 86_400.0
"""The longest time of a task or schedule, in seconds."""
_MAX_TEXT = 64
_UNITS = {"ms": 0.001, "s": 1.0, "m": 60.0, "h": 3_600.0, "d": 86_400.0, "w": 604_800.0}
_PART = r"(\d+(?:\.\d+)?)(ms|[smhdw])"


def as_seconds(name: str, value: object) -> float:
    """Return a duration in seconds. The caller checks its bounds.

    Raises:
        TypeError: The value is no duration.
    """
    if isinstance(value, timedelta):
        return value.total_seconds()
    if isinstance(value, (int, float)) and not isinstance(value, bool):
        return value
    if isinstance(value, str) and len(value) <= _MAX_TEXT:
        text = value.replace(" ", "")
        if re.fullmatch(f"(?:{_PART})+", text):
            return sum(float(count) * _UNITS[unit] for count, unit in re.findall(_PART, text))
    raise TypeError(
        f"{show(name, value)}: give seconds, a timedelta, or a time such as '30s', '15m', '1h30m' "
        "or '1d'"
    )


def parse_duration(text: str, unit_s: float = 1.0) -> float:
    """Return a duration of the command line in units of ``unit_s`` seconds. A plain number is in
    those units already.

    Raises:
        ValueError: The text is neither a number nor a time such as ``15m``.
    """
    try:
        return as_seconds("", text) / unit_s
    except TypeError:
        return float(text)


def show(name: str, value: object) -> str:
    """Return ``name=value`` for an error message. A long value is shortened."""
    text = repr(value) if isinstance(value, timedelta) else reprlib.repr(value)
    return f"{name}={text}"
