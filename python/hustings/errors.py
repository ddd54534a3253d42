"""Everything that can go wrong, as a tree. The native core raises these classes by name.

::

    HustingsError                      everything below
    ├── ConfigError (ValueError)       an argument or knob: names the field, the value, the bound
    │   ├── InvalidAddressError        not host:port
    │   ├── InsecureBindError          listening beyond loopback without TLS
    │   ├── TlsConfigError             a certificate, key or authority that cannot be used
    │   ├── PlatformError              this operating system cannot do it
    │   └── InvalidPeersError          founders disagree, or a peer list is malformed
    │       └── DivergedError          a node has accepted work that its cluster lacks: it stops
    ├── AuthError                      no certificate, one that is not taken, or the wrong role
    ├── BindError (OSError)            the port is taken, or the address is not ours
    ├── LaunchError                    hosts or a batch system cannot be used; each reason
    ├── NoClusterError                 no cluster is running or connected here
    ├── StoppedError                   used after stop or close
    ├── ForkedProcessError             used in a child made by fork()
    ├── NoQuorumError (TimeoutError)   nobody led until the deadline; nothing was accepted
    ├── WaitTimeoutError (TimeoutError) the answer is unknown: sending the same id again is safe
    │   └── UnacceptedError            what was submitted and not accepted; ``task_ids``
    ├── DroppedTasksError              a cluster in memory has ended with unfinished tasks
    ├── QueueFullError                 refused before acceptance; ``retry_after_s``
    ├── TooManyParentsError            too many tasks of a node wait for tasks of their own
    ├── DeadlockError                  a task waits for one that needs its limit, key or resource
    ├── TaskIdConflictError            the same id with other arguments or code
    ├── DuplicateTaskError             another call holds the key
    ├── InvalidTaskIdError (ValueError)
    │   └── TaskIdExpiredError         its task ran, or may have run, and no outcome is kept
    ├── NoTaskError (LookupError)      ``get_context`` outside of a task
    ├── TaskNotRegisteredError (LookupError)  no function by that name; close names
    ├── TaskNotFoundError (LookupError)       no task by that id
    ├── PayloadTooLargeError (ValueError)     with size and limit
    ├── CodecRefusedError              a codec one side does not allow
    ├── NotSerializableError (TypeError)      what cannot travel, and where it sits
    ├── UnsafeMembershipChangeError    it would leave no majority of voters, or no voter
    ├── MembershipChangeInProgressError another change is not finished; try again
    ├── RemovedError                   the node was removed from its cluster
    ├── FaultInjectionDisabledError    a fault call to a node that was not started with leave
    ├── VersionMismatchError, WrongClusterError, WrongNodeError, NodeNameInUseError
    ├── NodeIdInUseError               a live node has this one's id: its data directory is a copy
    ├── IncarnationMismatchError       the data directory is older than what the cluster knows of it
    ├── StorageError (OSError)         a disk failed or cannot be used: its node ends; ``path``
    │   ├── CorruptLogError            what lies there is not what was written; ``path``, ``place``
    │   └── DataDirLockedError         another process has the data directory; ``path``, ``pid``
    ├── RunnerError                    a node could not start or freeze its threads
    ├── ConsensusError                 the replicated log stopped
    └── TaskError                      a task ran, and this is its outcome
        ├── RemoteTaskError            it raised something that cannot be rebuilt here
        ├── StepError                  its steps are not those of its earlier attempt
        ├── StreamError                what it yields cannot be read (any more)
        │   ├── StreamDivergedError    its new attempt yields other items than those that were read
        │   └── StreamUnreadError      nobody read what it yields
        ├── TaskLostError              its nodes or runners died too often: it is quarantined;
        │   │                          ``attempts``
        │   ├── TaskForgottenError (TaskNotFoundError)  its cluster lost the log that had it
        │   └── TaskMemoryError (MemoryError)  too little memory for it or for its values
        ├── TaskTimeoutError (TimeoutError)  its ``timeout``, ``queue_timeout`` or ``deadline``
        │                              passed
        └── Retry                      raised *by* a task that shall be tried again

A task that raises delivers *its own* exception, with a ``RemoteTraceback`` as ``__cause__``, or
behind the causes it has. A cancelled task raises
``CancelledError``, which is ``concurrent.futures.CancelledError``.

A refusal is definite: nothing was stored, and the same call may be made again. ``NoQuorumError``
and ``WaitTimeoutError`` are not: the task may have been accepted. Keep waiting on the same future,
or submit the same ``task_id`` again, which never makes a second task.
"""

from __future__ import annotations

from collections.abc import Iterable
from concurrent.futures import CancelledError as CancelledError
from typing import TYPE_CHECKING

from ._base.durations import MAX_S, Duration, as_seconds, show


class HustingsError(Exception):
    """Base class of hustings' errors. A bad argument may raise a plain ``TypeError`` or
    ``ValueError`` instead."""


class HustingsWarning(UserWarning):
    """Something that works, but probably not as intended."""


class ConfigError(HustingsError, ValueError):
    """A bad argument or knob; the text names the field, the value and the bound."""


class InvalidAddressError(ConfigError):
    """Not an address of the form ``host:port``."""


class InsecureBindError(ConfigError):
    """Listening beyond loopback without TLS."""


class TlsConfigError(ConfigError):
    """A certificate, key or authority that cannot be used; the text names file and remedy."""


class PlatformError(ConfigError):
    """A feature that this operating system does not have; the text says what to use instead."""


class AuthError(HustingsError):
    """The other end belongs to another user, or a certificate, its role or a token is refused."""


class InvalidPeersError(ConfigError):
    """The founders disagree, or a peer list is malformed."""


class DivergedError(InvalidPeersError):
    """A node has accepted work that its cluster lacks. It stops and keeps its data directory."""


class BindError(HustingsError, OSError):
    """The port is taken, or the address does not belong to this machine."""


class NoClusterError(HustingsError):
    """There is no cluster to submit to."""


class StoppedError(HustingsError):
    """The node, cluster or client was stopped before."""


class ForkedProcessError(HustingsError):
    """Started before ``fork()`` and used in the child, which has none of its threads."""


class NoQuorumError(HustingsError, TimeoutError):
    """No leader with a majority could be reached until the deadline; the text says how many voters
    are."""


class WaitTimeoutError(HustingsError, TimeoutError):
    """The wait ended first. What was asked for may still happen; asking again is safe."""


class UnacceptedError(WaitTimeoutError):
    """Tasks that were submitted and are not accepted: nobody has said so in time, or they were
    refused and the script has not looked."""

    task_ids: list[str]
    """All of them; the text has the first ones."""

    def __init__(self, message: str = "", task_ids: Iterable[str] = ()) -> None:
        super().__init__(message)
        self.task_ids = list(task_ids)


class DroppedTasksError(HustingsError):
    """A cluster without a data directory has ended, and could not finish all accepted tasks."""


class QueueFullError(HustingsError):
    """Refused before acceptance; nothing was stored."""

    def __init__(self, message: str = "", retry_after_s: float = 0.0) -> None:
        super().__init__(message)
        self.retry_after_s = retry_after_s


class DeadlockError(HustingsError):
    """A task waits for another one that cannot end before it, because it needs a limit, key or
    resource that waiting tasks hold. The other task is not cancelled."""


class TooManyParentsError(HustingsError):
    """A task would wait for tasks which it submitted, and too many tasks of its node do already
    (``limits.waiting_parents``)."""


class TaskIdConflictError(HustingsError):
    """A task by that id exists with other arguments or other code."""


class DuplicateTaskError(HustingsError):
    """Another unfinished task holds the key."""

    task_id: str = ""
    """That task."""


class InvalidTaskIdError(HustingsError, ValueError):
    """A task id is a UUID: 16 bytes, not all zero, and not from the future."""


class TaskIdExpiredError(InvalidTaskIdError):
    """No outcome of that id is kept any more. Its task ran, or is so old that nobody can say
    whether it did. The call is not run again."""


class NoTaskError(HustingsError, LookupError):
    """No task runs here."""


class TaskNotRegisteredError(HustingsError, LookupError):
    """No node knows a function by that name."""


class TaskNotFoundError(HustingsError, LookupError):
    """The cluster holds no task by that id."""


class PayloadTooLargeError(HustingsError, ValueError):
    """Arguments, a result or a function are larger than the limit."""


class CodecRefusedError(HustingsError):
    """One side does not allow this codec."""


class NotSerializableError(HustingsError, TypeError):
    """An argument cannot travel; the text says which part of it and what to do."""


class UnsafeMembershipChangeError(HustingsError):
    """The change would leave no voter, or no reachable majority; nothing was changed."""


class MembershipChangeInProgressError(HustingsError):
    """Members change one at a time, and another change is not finished."""


class RemovedError(HustingsError):
    """The node was removed from its cluster."""


class FaultInjectionDisabledError(HustingsError):
    """The node was not started with ``allow_faults``."""


class VersionMismatchError(HustingsError):
    """The peer speaks another protocol version."""


class WrongClusterError(HustingsError):
    """The address belongs to another cluster."""


class WrongNodeError(HustingsError):
    """The address was taken over by another node."""


class NodeNameInUseError(HustingsError):
    """A live node has that name."""


class NodeIdInUseError(HustingsError):
    """A live node has this node's id: the data directory is a copy of its. The node ends."""


class IncarnationMismatchError(HustingsError):
    """The cluster knows a later start of this node: its data directory is an old copy. It ends."""


class StorageError(HustingsError, OSError):
    """The disk failed or cannot be used. A running node ends; the others go on."""

    path: str = ""
    """The file or folder."""


class CorruptLogError(StorageError):
    """What lies on disk is not what was written there; the node refuses to start."""

    place: str = ""
    """The entry or part of the file."""


class DataDirLockedError(StorageError):
    """Another process has the data directory."""

    pid: int = 0
    """That process; 0 if it did not say."""


class LaunchError(HustingsError):
    """Nodes could not be started or stopped by SSH or Slurm; the text gives the reasons."""


class RunnerError(HustingsError):
    """A node could not start or freeze its threads, or does not answer its runner."""


class ConsensusError(HustingsError):
    """The replicated log of this node stopped."""


class TaskError(HustingsError):
    """A task's outcome that is not a value."""


class RemoteTaskError(TaskError):
    """The task raised an exception that cannot be rebuilt in this process."""

    def __init__(self, type_name: str, message: str = "", traceback: str = "") -> None:
        super().__init__(type_name, message, traceback)
        self.type_name = type_name
        self.message = message
        self.traceback = traceback

    def __str__(self) -> str:
        return f"{self.type_name}: {self.message}" if self.message else self.type_name

    def __repr__(self) -> str:
        return f"RemoteTaskError({str(self)!r})"


class TaskLostError(TaskError):
    """The nodes or runners under the task died too often: it is quarantined, not tried again.

    The text says for each death which attempt it was, where, and by which signal or exit code.
    Also raised if no node can start a runner, or if a large argument or result was lost together
    with all voters that had it.
    """

    def __init__(self, message: str = "", attempts: int = 0) -> None:
        super().__init__(message)
        self.attempts = attempts


class TaskForgottenError(TaskLostError, TaskNotFoundError):
    """The task was accepted, and the cluster has since been continued from a log without it, or
    founded anew. The task may have run."""


class TaskMemoryError(TaskLostError, MemoryError):
    """The task's process took more memory than it may, and was killed, with no retry left; or no
    node can hold the task's large values; or this process cannot hold its result."""


class TaskTimeoutError(TaskError, TimeoutError):
    """An attempt ran longer than the task's ``timeout``, with no retry left; or the task never
    started within its ``queue_timeout``; or it had no outcome by its ``deadline``."""


class Retry(TaskError):
    """Raised by a task that shall be tried again: ``raise hs.Retry(in_=60)``.

    It costs one of the task's ``retries``, whatever ``retry_on`` and ``no_retry_on`` say. With none
    left it is the task's outcome.

    Args:
        reason: For people, if that was the last attempt. ``raise hs.Retry(...) from error`` tells
            more.
        in_: The time until the next attempt; ``None``: by the task's ``backoff``.
    """

    def __init__(self, reason: str = "", *, in_: Duration | None = None) -> None:
        if not isinstance(reason, str):
            raise TypeError(f"reason={reason!r}: give text; the time goes by name, in_={reason!r}")
        if in_ is not None:
            in_ = as_seconds("in_", in_)
            if not 0 <= in_ <= MAX_S:
                raise ValueError(
                    f"{show('in_', in_)}: give seconds, at least 0 and at most {MAX_S:.0f}, or None"
                )
        super().__init__(reason)
        self.in_ = in_
        self.reason = reason

    @property
    def in_ms(self) -> int | None:
        """Milliseconds until the next attempt; ``None``: by the task's ``backoff``."""
        return None if self.in_ is None else round(self.in_ * 1000)

    def __str__(self) -> str:
        why = f"{self.reason}: " if self.reason else ""
        return (
            f"{why}the task asked for a retry and has none left; give it more, @task(retries=...)"
        )


class StepError(TaskError):
    """A replay differs from the journal, or a task does something that no replay could repeat. The
    text says which, and what to do."""


class StreamError(TaskError):
    """What a generator task yields cannot be read, or not any more."""


class StreamDivergedError(StreamError):
    """A generator was begun again after its node or runner had died, or it had raised, and did not
    yield the items again that had been read already: the others cannot follow them."""


class StreamUnreadError(StreamError):
    """A generator waited for ``limits.stream_idle_s`` and nobody read what it yields."""


class RemoteTraceback(Exception):
    """The traceback on the node, shown as the cause of a task's exception."""

    def __init__(self, text: str) -> None:
        super().__init__(text)
        self.text = text

    def __str__(self) -> str:
        return f'\n"""\n{self.text.rstrip()}\n"""'


def did_you_mean(word: str, known: Iterable[str]) -> str:
    """``"; did you mean 'x'?"`` for the nearest of ``known``, or an empty text."""
    import difflib  # not at the top, so that runners start quickly

    close = difflib.get_close_matches(word, list(known), n=1)
    return f"; did you mean {close[0]!r}?" if close else ""


if not TYPE_CHECKING:  # type checkers take all public names
    __all__ = sorted(
        name
        for name, x in globals().items()
        if isinstance(x, type) and issubclass(x, BaseException) and name[0] != "_"
    )
    __dir__ = __all__.copy
