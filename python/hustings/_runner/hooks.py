"""Connects the client and the codec to the tasks that run in this process.

``nested`` imports the whole client, so it is imported only when a task asks for its cluster.
"""

from __future__ import annotations

import os
import sys
from collections.abc import Callable
from typing import TYPE_CHECKING, Any, cast

from .._base.attempt import Attempt
from .._client import parent
from .._serialization import codec
from . import limits, preemption, running

if TYPE_CHECKING:
    from .._core import Client
    from ..cluster import Cluster
    from .workflow.api import Workflow


def install() -> None:
    """Install the hooks. Call this before the process imports or runs any task."""
    parent.task = _RunningTask()
    codec.note_failure = _note_failure
    codec.own_cancellation = _own_cancellation


class _RunningTask(parent.ParentTask):
    """The attempt that runs in this process, or in the calling thread."""

    def attempt(self) -> Attempt | None:
        return running.here.host.find_attempt()

    def runs_in_thread(self) -> bool:
        return running.here.attempt is not None

    def cluster(self) -> Cluster | None:
        from .nested import find_cluster

        return find_cluster()

    def module_cluster(self) -> Cluster | None:
        if limits.DOOR not in os.environ:
            return None
        from .nested import find_module_cluster

        return find_module_cluster()

    def recorded_calls(self) -> parent.RecordedCalls | None:
        workflow = self._workflow()
        return workflow if workflow is not None and workflow.current_step() is None else None

    def _workflow(self) -> Workflow | None:
        journal = None if (attempt := self.attempt()) is None else attempt.journal
        return cast("Workflow", journal) if journal is not None and journal.is_workflow else None

    def child_digests(self, client: Client) -> int:
        from .._serialization.calls import BY_VALUE, STABLE
        from .children import digest_version

        if (workflow := self._workflow()) is not None:
            return STABLE if workflow.run.log.has_stable_digests else BY_VALUE
        return digest_version(client)

    def describe_child(self, digest: bytes, *, has_own_id: bool, is_stream: bool) -> dict[str, Any]:
        from .children import describe_child

        preemption.check()
        if (workflow := self._workflow()) is not None:
            return workflow.describe_child(digest, has_own_id=has_own_id, is_stream=is_stream)
        if sys.exc_info()[1] is not None:
            from .journal import api

            api.note_fallback()
        return describe_child(digest, has_own_id=has_own_id, is_stream=is_stream)

    def send_signal(
        self, name: str, receiver: tuple[str, bytes], value: Any, send: Callable[[bytes], bool]
    ) -> bool:
        from .journal import api

        if (workflow := self._workflow()) is not None:
            return workflow.send_signal(name, receiver[0], value, send)
        if (attempt := self.attempt()) is None:
            return send(os.urandom(16))
        return api.journal_of(attempt).send_signal(name, receiver, value, send)


def _own_cancellation() -> BaseException | None:
    from .journal.api import own_cancellation

    return own_cancellation()


def _note_failure(task_id: str, error: BaseException) -> None:
    from .children import note_failure

    note_failure(task_id, error)
