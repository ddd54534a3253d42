"""Events and status for the dashboards of a script, in notebooks and in the browser."""

from __future__ import annotations

import json
import threading
from typing import Any, cast

from ..._client.insight.problems import Problems
from ..._core import VIEW_QUESTIONS, KeptRows
from ...errors import HustingsError
from .controls import Controls
from .source import DashboardSource

Message = dict[str, Any]

MAX_LISTED = 100
READ_ROWS = 4_096
STATUS_TIMEOUT_S = 1.5


class Feed:
    """Collects what happens in a cluster, for any number of views."""

    def __init__(self, cluster: DashboardSource, controls: Controls | None) -> None:
        self.cluster = cluster
        self.controls = controls
        self._kept = KeptRows()
        self._after = 0
        self._problems = Problems()
        self._reading = threading.Lock()

    def read(self) -> None:
        """Fetch new events. Call this regularly even without viewers, because the client's buffer
        is bounded."""
        with self._reading:
            full = True
            while full:
                before = self._after
                self._after, rows = self.cluster._client.records(before, READ_ROWS, True)
                self._kept.add(rows)
                self._problems.add_rows(rows)
                full = self._after - before >= READ_ROWS

    def news(self, position: int | None) -> tuple[int, Message]:
        """Return the next position and the update for a view that is at ``position``."""
        self.read()
        status = self._status()
        with self._reading:
            end, rows = self._kept.after(position)
        news: Message = {"first": position is None, "status": status, "rows": rows}
        if self.controls is not None:
            news["controls"] = self.controls.state()
        if "error" not in status:
            apart = news.get("controls", {}).get("apart", ())
            status["verdict"] = self._problems.verdict(status, apart)
        return end, news

    def answer(self, what: object, parameters: Message) -> Message:
        """Answer a read-only request of a view, or run a button's action if ``what`` is ``act``."""
        if what == "act":
            if self.controls is None:
                raise HustingsError("only the script that started a cluster can break its nodes")
            return {"told": self.controls.act(parameters.get("action"), parameters.get("node"))}
        if what == "about":
            # Whoever has a client may read all, and starts nodes by it.
            return {"start": None, "tls": False, "texts": True}
        if what in VIEW_QUESTIONS:
            given = {str(name): str(value) for name, value in parameters.items()}
            told = self.cluster._client.answer_view(str(what), given)
            if what == "trouble" and not given:
                self._problems.note_tasks(told)
            return cast("Message", json.loads(told))
        if what == "tasks":
            state = str(parameters.get("state") or "") or None
            tasks = self.cluster.tasks(state, MAX_LISTED)
            return {"tasks": tasks, "total": len(tasks)}
        return self.cluster._explain(str(parameters.get("task")))

    def _status(self) -> Message:
        try:
            return self.cluster._client.status(None, STATUS_TIMEOUT_S)
        except HustingsError as error:
            return {"error": str(error)}
