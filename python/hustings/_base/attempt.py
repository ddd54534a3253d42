"""The state of one attempt. Runners change it, and the client reads that of its calling task."""

from __future__ import annotations

import threading
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any, Protocol, TypeVar, cast

if TYPE_CHECKING:
    from collections.abc import Mapping, Sequence
    from random import Random

    from .._core import FreedSlot

T = TypeVar("T")

_lock = threading.RLock()
PICKLED = ("task_id", "first_id", "journal_id", "scheduled_for_ms", "knows_cancel", "random")
"""The fields that a copy of a task's context keeps."""


class Suspended(BaseException):
    """Ends an attempt whose task waits. It is no ``Exception``, so that handlers let it pass."""


class Host(Protocol):
    """Runs an attempt: a runner process, a call of a shared runner, or a thread of a node."""

    @property
    def is_timed_out(self) -> bool:
        """Whether the attempt has reached its timeout."""

    def is_cancelled(self, fencing_token: int, /) -> bool:
        """Return True if the node does not want the attempt any more."""

    def started(self, fencing_token: int, /) -> None:
        """Tell the node that the function is being called."""


@dataclass(slots=True, eq=False, repr=False)
class Attempt:
    """``src/python/attempt.rs`` creates it, and gives the first twelve fields by position."""

    task_id: str = ""
    number: int = 1
    fencing_token: int = 0
    codec: str = "json"
    timeout_s: float | None = None
    end_by: float | None = None
    depth: int = 0
    django_priority: int | None = None
    has_rate: bool = False
    has_retries: bool = False
    concurrency: int = 0
    is_workflow: bool = False
    name: str = ""
    key: str | None = None
    traceparent: str | None = None
    shared: list[Any] | None = None  # the buffers of its shared parts
    inputs: Sequence[tuple[int, str, str, Any]] = ()  # position, name, codec and body
    gpus: str | None = None
    bundle: tuple[str, Any] | None = None  # name and content; only in a thread
    keyed_modules: bytes | None = None  # set for a cached call
    keyed_files: str = ""  # the versions of its `depends_on`, as JSON
    is_loading: bool = False  # the node has not started its timeout yet
    # The fields of `Lineage` in proto/.
    first_id: str | None = None
    journal_id: str | None = None
    cleanup_of: str | None = None
    is_replay: bool = False
    scheduled_for_ms: int = 0

    # Set by its host.
    host: Host | None = None
    thread_slot: Any = None  # the host, in a thread of a node or in an inline cluster
    call: Any = None  # the host, in a shared runner
    started_at: float = 0.0
    outer_error: BaseException | None = None  # of the submitter in an inline cluster
    outer_task: object = None
    is_on_outer_loop: bool = False  # its coroutine runs on the event loop of a test
    function: Any = None  # its annotations describe a result with the codec "safe"
    packages: Mapping[str, tuple[str, str]] | None = None  # those of a remote script
    unbuilt: Exception | None = None  # why the arguments of a workflow do not fit

    # Set while it runs. Containers are created at their first use, since most tasks need none.
    knows_cancel: bool = False
    marks: int = 0
    has_marked_input: bool = False
    read: Any = None  # the `recording.Inputs` of a cached call
    random: Random | None = None
    journal: Any = None  # has `finish(error)`, under the rules of tasks or of workflows
    journal_lock: Any = None
    workflow: Any = None
    began_as_task: bool = False
    task_key: str = ""  # the idempotency key for its first step
    children: dict[bytes, int] | None = None  # the number of equal calls, by digest
    child_digests: int | None = None  # their version, once that is known
    failed_children: list[tuple[str, BaseException]] | None = None
    clusters: set[Any] | None = None  # those that its threads submit to
    freed_slots: set[FreedSlot] | None = None
    polled: dict[str, float] | None = None  # when it first found each future unfinished

    def ensure(self, field: str, empty: T) -> T:
        """Return a field, which is set to ``empty`` if it is ``None``. Any thread may call it."""
        if getattr(self, field) is None:
            with _lock:
                if getattr(self, field) is None:
                    setattr(self, field, empty)
        return cast("T", getattr(self, field))

    def is_cancelled(self) -> bool:
        """Return True if the node does not want the attempt any more."""
        return self.host is not None and self.host.is_cancelled(self.fencing_token)

    def is_interrupted(self) -> bool:
        """Return True if it is cancelled or has timed out."""
        if self.call is not None:
            return bool(self.call.is_interrupted)
        return self.host is not None and (self.host.is_timed_out or self.is_cancelled())

    def __reduce__(self) -> tuple[Any, ...]:
        # A task may return its context, in which earlier releases expect a dictionary.
        return dict, ({name: getattr(self, name) for name in PICKLED},)
