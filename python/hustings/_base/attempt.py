"""The state of one attempt. Runners change it, and the client reads that of its calling task."""

from __future__ import annotations

import threading
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Any, Protocol, TypeVar

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping, Sequence
    from contextvars import ContextVar
    from random import Random
    from types import FunctionType

    from .._core import Client, FreedSlot

R = TypeVar("R")

_lock = threading.RLock()
PICKLED = ("task_id", "first_id", "journal_id", "scheduled_for_ms", "knows_cancel", "random")
"""The fields that a copy of a task's context keeps."""
MARKED_INPUT = 1 << 8
"""In ``Attempt.marks``, beside those of ``_runner/marks.py``: it has read a marked result."""


class Suspended(BaseException):
    """Ends an attempt whose task waits. It is no ``Exception``, so that handlers let it pass."""


@dataclass(eq=False, repr=False)
class Assignment:
    """The fields from the node. ``src/python/attempt.rs`` gives the first twelve by position."""

    __slots__ = ()  # `Attempt` has them all; Python 3.10 would give it inherited ones twice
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
    has_stored_rules: bool = False  # it continues work from feature level 19 or below
    parameters: str = ""  # the names of the function's parameters, as the sender has them
    key: str | None = None
    traceparent: str | None = None
    shared: list[Any] | None = None  # the buffers of its shared parts
    inputs: Sequence[tuple[int, str, str, Any]] = ()  # position, name, codec and body
    gpus: str | None = None
    bundle: tuple[str, Any] | None = None  # name and content; only in a thread
    keyed_modules: bytes | None = None  # set for a cached call
    keyed_files: str = ""  # the versions of its `depends_on`, as JSON
    is_child_of_workflow: bool = False
    is_loading: bool = False  # the node has not started its timeout yet
    # The fields of `Lineage` in proto/.
    first_id: str | None = None
    journal_id: str | None = None
    cleanup_of: str | None = None
    is_replay: bool = False
    is_forced: bool = False
    scheduled_for_ms: int = 0


class Journal(Protocol):
    """Records the calls of an attempt, under the rules of tasks or of workflows."""

    is_workflow: bool
    is_suspended: bool

    def finish(self, error: BaseException | None) -> tuple[object, ...] | None:
        """End the attempt. Return its answer, if the journal decides that."""


class Cache(Protocol):
    """Records what a cached call reads; see ``recording.Inputs``."""

    @property
    def is_doubtful(self) -> bool: ...
    def add_record(self, encoded: bytes) -> None: ...
    def finish(self, function: str, keyed_files: str, value: object) -> bytes: ...


class Values(Protocol):
    """The values of ``per_runner`` functions."""

    def get(self, fn: FunctionType, args: tuple[Any, ...], kwargs: dict[str, Any]) -> Any: ...


class Connection(Protocol):
    """A ``Cluster`` that tasks submit to."""

    _open: bool
    _pid: int

    def flush(self, timeout: float) -> None: ...
    def close(self, timeout: float) -> None: ...


@dataclass(slots=True, eq=False, repr=False)
class Children:
    """The tasks that an attempt submits or waits for."""

    has_submitted: bool = False
    counts: dict[bytes, int] = field(default_factory=dict)  # the number of equal calls, by digest
    digests: int | None = None  # their version, once that is known
    failed: list[tuple[str, BaseException]] = field(default_factory=list)
    clusters: set[Connection] = field(default_factory=set)  # those that its threads submit to
    freed_slots: set[FreedSlot] = field(default_factory=set)
    # When it first found each future unfinished.
    polled: dict[str, float] = field(default_factory=dict)


@dataclass(slots=True, eq=False, repr=False)
class Attempt(Assignment):
    """An assignment that runs. Its parts are created at their first use: most tasks need none."""

    # Set by its host.
    host: Host = field(init=False)
    started_at: float = 0.0
    function: object = None
    packages: Mapping[str, tuple[str, str]] | None = None  # those of a remote script
    unbuilt: Exception | None = None  # why its arguments cannot be built

    # Set while it runs.
    knows_cancel: bool = False
    marks: int = 0
    random: Random | None = None
    began_as_task: bool = False
    journal: Journal | None = None
    journal_lock: threading.Lock | None = None
    cache: Cache | None = None
    children: Children | None = None
    call_keys: ContextVar[str] | None = None  # of the calls of a chunk that run at once

    def ensure_children(self) -> Children:
        """Return ``children``, which is created if necessary. Any thread may call it."""
        if self.children is None:
            made = Children()
            with _lock:
                self.children = self.children or made
        return self.children

    def has_submitted(self) -> bool:
        """Return True if it has submitted a child."""
        return self.children is not None and self.children.has_submitted

    def is_cancelled(self) -> bool:
        """Return True if the node does not want the attempt any more."""
        return self.host.is_cancelled(self.fencing_token)

    def is_interrupted(self) -> bool:
        """Return True if it is cancelled or has timed out."""
        return self.host.is_interrupted(self.fencing_token)

    def __reduce__(self) -> tuple[Any, ...]:
        # A task may return its context, in which earlier releases expect a dictionary.
        return dict, ({name: getattr(self, name) for name in PICKLED},)


class Host(Protocol):
    """Runs attempts: ``ProcessHost``, ``Call`` of a shared runner, ``NodeThread`` or ``InlineHost``
    in ``_runner/``. Other code asks what a host can do, and never which of these it is."""

    node: str
    """The name of its node."""
    payload_limit: int
    """Most bytes of a result."""
    allow_pickle: bool
    """Whether it unpickles."""
    has_local_code: bool
    """Its code is that of a script on this machine, so no deploy will come."""
    seq: int = 0
    """The number by which its node knows the attempt, if it runs more than one."""
    owns_process: bool = False
    """Its process only runs attempts, so they may tune its allocator, and end it."""
    is_shared: bool = False
    """Other attempts use its event loop and its client at the same time."""
    awaits_coroutines: bool = False
    """Its event loop runs already, so it awaits the coroutine of an attempt itself."""
    thread_patience_s: float = 2.0
    """How long an ``async def`` step that has failed waits for its threads."""
    ends_threads: bool = False
    """It watches an interrupted attempt itself, and ends the threads that this leaves."""
    is_inline: bool = False
    """For ``Work.is_inline``."""
    holds_waits: bool = True
    """Its clock runs by itself, so a workflow may sit out a short wait without a suspension."""
    has_other_nodes: bool = True
    """A suspended workflow may continue elsewhere."""
    client: Client | None = None
    """Reaches the journal without a node."""
    fakes: object = None
    """The ``Fakes`` of a unit test's steps."""
    outer_error: BaseException | None = None
    outer_task: object = None
    """The exception and the asyncio task that the submitter is in, if the attempt runs inside."""

    @property
    def is_timed_out(self) -> bool:
        """Whether the attempt has reached its timeout."""
        return False

    def is_cancelled(self, fencing_token: int, /) -> bool:
        """Return True if the node does not want the attempt any more."""
        return False

    def is_interrupted(self, fencing_token: int, /) -> bool:
        """Return True if the attempt is cancelled or has timed out."""
        return self.is_timed_out or self.is_cancelled(fencing_token)

    def started(self, fencing_token: int, /) -> None:
        """Tell the node that the function is being called. Without one, it starts when assigned."""
        return

    def progress(self, token: int, told: tuple[float, float, str], *, at_once: bool) -> None:
        """Tell the node how far the attempt is. ``at_once``: even if that was done just before."""

    def find_attempt(self) -> Attempt | None:
        """Return the attempt of the calling code."""

    def call_as(self, attempt: Attempt, fn: Callable[..., R], *args: Any) -> R:
        """Call ``fn`` as this attempt, also in a thread that the attempt has started."""
        return fn(*args)

    def run_generator(self, attempt: Attempt, fn: object, generator: Any) -> Any:
        """Send the items of a generator to its reader, and return the result of the attempt."""
        return generator

    def find_cluster(self, connect: Callable[[Any, Any], Connection]) -> Connection | None:
        """Return the cluster of the calling task. ``connect`` takes a node's socket and address."""

    def watching(self, send: Callable[..., Any], *, may_share: bool) -> Callable[..., Any]:
        """Return ``send``, such that the host knows the child that it submits."""
        return send

    def flush(self, children: Children) -> None:
        """Wait until the tasks that the attempt has submitted are accepted."""

    def per_runner_values(self) -> Values | None:
        """Return the values that end with its local or inline cluster, and not with its process."""
        return None
