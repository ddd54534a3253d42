"""The problems of a cluster, as ``src/node/dashboard/problems/`` finds them."""

from __future__ import annotations

import json
import time
from collections.abc import Iterable, Mapping, Sequence
from typing import Any

from ... import _core


class Problems:
    """Collects what one reader learns of a cluster."""

    def __init__(self, *, has_tls: bool = False) -> None:
        self._native = _core.Problems(has_tls)
        self.note_tasks = self._native.note_tasks
        """Takes the answer to the question ``trouble``."""

    def add_rows(self, rows: Iterable[Mapping[str, Any]]) -> None:
        """Take new events."""
        self._native.add_rows(json.dumps([x for x in rows if x["kind"] in _core.Problems.KINDS]))

    def verdict(self, status: Mapping[str, Any], apart: Sequence[str] = ()) -> dict[str, Any]:
        """Return ``problems``, the worst first, and ``knows_tasks``."""
        return dict(json.loads(self._native.verdict(json.dumps(status), list(apart))))


def sentence(problem: Mapping[str, Any]) -> str:
    """Return a problem as text, with its times in this machine's zone."""
    return "".join(
        x if isinstance(x, str) else _moment(x["at"]) if "at" in x else x["quote"]
        for x in problem["parts"]
    )


def _moment(seconds: float) -> str:
    at = time.localtime(seconds)
    return time.strftime("%H:%M" if at[:3] == time.localtime()[:3] else "%a %d %b, %H:%M", at)
