"""Prepares any value for the JSON output of a command."""

from __future__ import annotations

import math
from typing import Any

from .._client.insight.arguments import show_value
from .._client.insight.description import MAX_TEXT


def as_data(value: Any, around: tuple[int, ...] = ()) -> Any:
    """Replace what JSON lacks by its text. An unpickled value may contain itself."""
    if (
        value is None
        or isinstance(value, (str, int))
        or (isinstance(value, float) and math.isfinite(value))
    ):
        return value
    inside = (*around, id(value))
    if isinstance(value, dict) and id(value) not in around:
        return {str(name): as_data(item, inside) for name, item in value.items()}
    if isinstance(value, (list, tuple, set)) and id(value) not in around:
        return [as_data(item, inside) for item in value]
    if type(value).__module__ in ("datetime", "decimal", "uuid"):
        return str(value)
    return show_value(value, MAX_TEXT)
