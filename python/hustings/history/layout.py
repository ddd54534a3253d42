"""The facts about a cluster that plots need besides its events."""

from __future__ import annotations

import json
import math
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field
from typing import Any

from .._base.json_text import parse_json


@dataclass(frozen=True)
class Layout:
    """Positions, reaches and counts that are saved with the events."""

    positions: Mapping[str, tuple[float, float]] = field(default_factory=dict)
    """Also of members that are gone."""
    reach: tuple[float, float] = (math.inf, math.inf)
    """How far the leader assigns, and how far nodes steal."""
    missing_steals: int = 0
    """Steals that the cluster has counted, and that have no event."""
    began_s: float = 0.0
    """When the work of a simulated run began."""

    @classmethod
    def from_status(cls, status: Mapping[str, Any], rows: Iterable[Mapping[str, Any]]) -> Layout:
        """``rows`` must have been read after ``status``."""
        assign, steal = (math.inf if x is None else x for x in status.get("reach", (None, None)))
        steals = (status.get("counters") or {}).get("steals", 0)
        return cls(
            {member["name"]: (member["x"], member["y"]) for member in all_members(status)},
            (assign, steal),
            max(0, steals - sum(row["kind"] == "stolen" for row in rows)),
        )

    def to_json(self) -> str:
        """Return the text of its cell in a saved file."""
        return json.dumps(vars(self))

    @classmethod
    def from_json(cls, text: str) -> Layout:
        """The reverse of :meth:`to_json`."""
        saved = parse_json(text)
        positions = {name: (x, y) for name, (x, y) in saved["positions"].items()}
        return cls(positions, tuple(saved["reach"]), saved["missing_steals"], saved["began_s"])


def all_members(status: Mapping[str, Any]) -> list[Mapping[str, Any]]:
    """Return the former members of a status, and then the present ones, the living last."""
    present = sorted(status.get("members", ()), key=lambda member: member["alive"])
    return [*status.get("departed", ()), *present]
