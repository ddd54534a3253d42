"""Lets tasks in this process find the cluster that runs them.

``nested`` imports the whole client, so it is imported only when a task asks for its cluster.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

from .._client import current
from .._serialization import codec
from . import limits

if TYPE_CHECKING:
    from ..cluster import Cluster


def install() -> None:
    """Install the hooks. Call this before the process imports or runs any task."""
    current.find_task_cluster = _find_task_cluster
    current.find_module_cluster = _find_module_cluster
    limits.find_attempt = _find_attempt
    codec.note_failure = _note_failure
    codec.own_cancellation = _own_cancellation


def _find_attempt() -> dict[str, Any] | None:
    from .running import find

    attempt = find()
    return None if attempt is None else attempt.info


def _own_cancellation() -> BaseException | None:
    from .journal.api import own_cancellation

    return own_cancellation()


def _note_failure(task_id: str, error: BaseException) -> None:
    from .children import note_failure

    note_failure(task_id, error)


def _find_task_cluster() -> Cluster | None:
    from .nested import find_cluster

    return find_cluster()


def _find_module_cluster() -> Cluster | None:
    from .nested import find_module_cluster

    return find_module_cluster()
