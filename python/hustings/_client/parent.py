"""The interface through which the client reaches the task that calls it."""

from __future__ import annotations

import os
from collections.abc import Callable
from typing import TYPE_CHECKING, Any

if TYPE_CHECKING:
    from ..cluster import Cluster


class ParentTask:
    """The task of the calling code. This base class answers for a process that runs no tasks."""

    def attempt(self) -> dict[str, Any] | None:
        """Return the running attempt, or ``None`` outside of tasks."""
        return None

    def runs_in_thread(self) -> bool:
        """Return True if the task runs in a thread of its node's process."""
        return False

    def cluster(self) -> Cluster | None:
        """Return the cluster that runs the task, or ``None`` outside of tasks."""
        return None

    def module_cluster(self) -> Cluster | None:
        """Return the cluster for a module that a runner is importing, or ``None``."""
        return None

    def describe_child(self, digest: bytes, *, has_own_id: bool, is_stream: bool) -> dict[str, Any]:
        """Return the ``TaskSpec`` fields that make a call a child of the task."""
        return {}

    def send_signal(
        self, name: str, receiver: tuple[str, bytes], send: Callable[[bytes], bool]
    ) -> bool:
        """Call ``send`` with a signal id, once for all attempts of the task. Return False if the
        receiver, given by its submitted and its present id, has ended."""
        return send(os.urandom(16))


task = ParentTask()
"""Replaced by ``_runner.hooks`` in processes that run tasks."""
