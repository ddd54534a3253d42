"""Adds typed fields to history rows that have only their text, such as rows of a saved table."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from .._core import event_fields

Row = dict[str, Any]


def with_fields(row: Mapping[str, Any]) -> Row:
    """Return a copy of ``row`` that has ``cause``, ``name`` and ``groups``."""
    if "cause" in row:
        return dict(row)
    return {**row, **event_fields(str(row.get("kind")), str(row.get("detail") or ""))}
