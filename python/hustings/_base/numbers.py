"""Checks numbers among arguments. NumPy's numbers and arrays count as Python's."""

from __future__ import annotations

from typing import Any

from ..errors import ConfigError


def plain(value: Any) -> Any:
    """Return a NumPy scalar as a number and an array as a list, and anything else as it is."""
    return value.tolist() if type(value).__module__ == "numpy" else value


def number(name: str, value: object, least: float, most: float) -> float:
    """A number within its bounds; raises ``ConfigError`` by name."""
    value = plain(value)
    if isinstance(value, bool) or not isinstance(value, (int, float)) or not least <= value <= most:
        raise ConfigError(f"{name}={value!r}: give a number from {least:g} to {most:g}")
    return float(value)


def pair(name: str, value: object, least: float, most: float, form: str) -> tuple[float, float]:
    """Two numbers within these bounds; raises ``ConfigError`` by name, which shows ``form``."""
    if not isinstance(value, (tuple, list)) or len(value) != 2:
        raise ConfigError(f"{name}={value!r}: give {form}")
    return number(name, value[0], least, most), number(name, value[1], least, most)


def whole(name: str, value: object, least: int, most: int) -> int:
    """A whole number within its bounds; raises ``ConfigError`` by name."""
    value = plain(value)
    if isinstance(value, bool) or not isinstance(value, int) or not least <= value <= most:
        raise ConfigError(f"{name}={value!r}: give a whole number from {least} to {most}")
    return value
