"""The interface through which the client reaches the task that calls it.

``_runner/hooks.py`` installs it, so that the client does not import the runner.
"""

from __future__ import annotations

import os
from collections.abc import Callable, Iterable, Iterator
from typing import TYPE_CHECKING, Any, Protocol

from .._base.attempt import MARKED_INPUT, Attempt

if TYPE_CHECKING:
    from .._core import Client, Future
    from ..cluster import Cluster


class RecordedCalls(Protocol):
    """The client operations that a workflow records, so that a replay gets the same answers."""

    def submit(
        self,
        task: Any,
        args: tuple[Any, ...],
        kwargs: dict[str, Any],
        send: Callable[[], Future[Any]],
    ) -> Future[Any]:
        """Submit a child by ``send``, unless the journal has it."""

    def follow(self, task_id: bytes) -> Future[Any]:
        """Return the future of any task, whose answers are recorded like those of a child."""

    def once(self, kind: str, name: str, fn: Callable[[], Any], /, **compared: Any) -> Any:
        """Run a request to the cluster as a step."""

    def seconds_left(self, timeout: float) -> float:
        """Return what is left of a timeout that began when the first run got here."""

    def completions(self, futures: Iterable[Future[Any]]) -> Any:
        """Return a replacement for ``CompletionQueue``."""

    def arrivals(self, futures: Iterable[Future[Any]]) -> Any:
        """Return a replacement for ``Arrivals``."""


class ParentTask:
    """The task of the calling code. This base class answers for a process that runs no tasks."""

    def attempt(self) -> Attempt | None:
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

    def recorded_calls(self) -> RecordedCalls | None:
        """Return the workflow whose own code calls; ``None`` elsewhere, also in its steps."""
        return None

    def child_digests(self, client: Client) -> int:
        """Return the version of the digests of children; see ``_serialization.calls``."""
        return 0

    def describe_child(self, digest: bytes, *, has_own_id: bool, is_stream: bool) -> dict[str, Any]:
        """Return the ``TaskSpec`` fields that make a call a child of the task."""
        return {}

    def watching(self, send: Callable[..., Any], *, may_share: bool) -> Callable[..., Any]:
        """Return ``send``, such that the task knows the child that it submits."""
        if (attempt := self.attempt()) is None:
            return send
        attempt.ensure_children()  # so that its end waits for this one
        return attempt.host.watching(send, may_share=may_share)

    def send_signal(
        self, name: str, receiver: tuple[str, bytes], value: Any, send: Callable[[bytes], bool]
    ) -> bool:
        """Call ``send`` with a signal id, once for all attempts of the task. Return False if the
        receiver, given by its submitted and its present id, has ended."""
        return send(os.urandom(16))


task = ParentTask()
"""Replaced by ``_runner.hooks`` in processes that run tasks."""


def note_marked_result(marks: int) -> None:
    """The caller has read a result that is not cached, so its own must not be cached either."""
    if (attempt := task.attempt()) is not None:
        attempt.marks |= marks | MARKED_INPUT


def note_reads(record: bytes) -> None:
    """The caller has read a cached result, so its own depends on the same files."""
    if (attempt := task.attempt()) is not None and attempt.cache is not None:
        attempt.cache.add_record(record)


def with_own_keys(calls: Iterable[Any]) -> Iterator[Any]:
    """Yield the calls of a chunk, and give each its own ``idempotency_key`` meanwhile."""
    attempt = task.attempt()
    first_id = None if attempt is None else attempt.first_id or attempt.task_id
    for index, call in enumerate(calls):
        if attempt is not None and not attempt.has_stored_rules:
            attempt.first_id = f"{first_id}-{index}"
        yield call


def is_suspended() -> bool:
    """While some task is being suspended: return True unless the caller is another one."""
    attempt = task.attempt()
    if attempt is None or not attempt.host.is_shared:
        return True
    return attempt.journal is not None and attempt.journal.is_suspended
