"""The latest tasks of a cluster with their histories, kept for after its end."""

from __future__ import annotations

import time
import uuid
from functools import cached_property
from typing import Any

from .. import _core
from ..errors import ConfigError, HustingsError, TaskNotFoundError, did_you_mean
from ..history.tasks import TaskEvent, build_history
from ..options import task_id_bytes

MAX_KEPT = 5_000
"""Tasks that are kept, the latest ones."""
_STATES = ("pending", "assigned", "succeeded", "failed", "cancelled", "quarantined", "expired")


class KeptTasks:
    """Answers questions about tasks from one reading."""

    def __init__(self, listed: _core.TaskList) -> None:
        self._listed = listed
        self.read_at = time.time()

    @cached_property
    def _by_id(self) -> dict[str, tuple[dict[str, Any], dict[str, Any] | None]]:
        return {task["task_id"]: (task, told) for task, told in self._listed.rows()}

    def tasks(
        self,
        state: str | None = None,
        limit: int | None = None,
        name: str = "",
        text_id: str = "",
        **equal: str,
    ) -> list[dict[str, Any]]:
        """Return the tasks that fit, as ``Cluster.tasks`` does."""
        if state is not None and state not in _STATES:
            raise ConfigError(f"state={state!r}: no such state{did_you_mean(state, _STATES)}")
        if limit is None and (kept := len(self._by_id)) < self._listed.total:
            raise HustingsError(
                f"only the latest {kept} of {self._listed.total} tasks are kept after the end; "
                "call tasks() before the end, or give limit="
            )
        return [
            dict(task)
            for task, _ in self._by_id.values()
            if state in (None, task["state"])
            and all(task[field] == value for field, value in equal.items())
            and text_id.lower() in (task["text_id"] or "").lower()
            and (not name or f".{task['function']}".endswith(f".{name}"))
        ][:limit]

    def explain(self, task_id: bytes) -> dict[str, Any]:
        """Return what ``Client.explain`` said of a task. Raises ``TaskNotFoundError``."""
        text = str(uuid.UUID(bytes=task_id))
        _, told = self._by_id.get(text, (None, None))
        if told is None:
            raise TaskNotFoundError(f"task {text} is not among the latest ones, which are kept")
        return told

    def history(self, task_id: str) -> list[TaskEvent]:
        """Return the events of a task."""
        return build_history(self.explain(task_id_bytes(task_id)))
