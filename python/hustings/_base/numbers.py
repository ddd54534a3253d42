"""Accepts NumPy's numbers and arrays where arguments are checked as Python's."""

from __future__ import annotations

from typing import Any


def plain(value: Any) -> Any:
    """Return a NumPy scalar as a number and an array as a list, and anything else as it is."""
    return value.tolist() if type(value).__module__ == "numpy" else value
