"""A self-electing task cluster: one door to everything a script needs.

>>> import hustings as hs
>>> @hs.task(retries=3)
... def square(x: int) -> int:
...     return x * x
>>> with hs.Cluster.local(3) as c:  # doctest: +SKIP
...     print(square.submit(9).result())
81
"""

from __future__ import annotations

import atexit
import sys
from typing import TYPE_CHECKING, Any

from . import _core
from ._core import Future, __version__

if TYPE_CHECKING:
    from collections.abc import Callable

    from . import certs, errors, loads, scenes, testing, viz
    from ._base.random_failures import RandomFailures
    from ._client.cache import CachedResult
    from ._client.schedules import Schedule
    from ._client.stream import Stream
    from ._inspect.objects import mark_client
    from ._local.scoring import NodeLoad
    from ._runner.per_runner import per_runner
    from .cluster import Cluster, current_cluster
    from .config import Config, ElectionConfig, Limits, ScoreWeights, StealPolicy
    from .context import Progress, TaskContext, get_context
    from .errors import *  # noqa: F403
    from .executor import Executor
    from .future import as_completed, gather, wait
    from .history.elections import Election, Failover, Handover, LeadershipPeriod, Reign
    from .history.events import EventLog, ScoreHistory, Steal
    from .history.faults import Fault
    from .history.gaps import Gap
    from .history.members import Leader, Member, Snapshot, StealCounts
    from .history.summary import LeadershipStats, Steadiness, Summary
    from .history.tasks import Explanation, FailedGroup, FailedTask, FailedTasks, TaskEvent
    from .node import Node
    from .node.group import NodeGroup
    from .node.leadership import Leadership
    from .options import Limit
    from .simulation import (
        WORKLOADS,
        LeaderChange,
        Outcome,
        Run,
        Simulation,
        SimulationResult,
        Sweep,
        TaskRun,
        TaskSimulation,
        UnfinishedElection,
        Violation,
        Workload,
        grid,
    )
    from .tasks import Task, task, workflow

# A runner, a node's process and `hustings --help` need little of this: the rest is imported when it
# is first named.
_HOMES = {
    "Cluster": "cluster",
    "current_cluster": "cluster",
    "Config": "config",
    "ElectionConfig": "config",
    "Limits": "config",
    "ScoreWeights": "config",
    "StealPolicy": "config",
    "Progress": "context",
    "TaskContext": "context",
    "get_context": "context",
    "Election": "history.elections",
    "Failover": "history.elections",
    "Handover": "history.elections",
    "LeadershipPeriod": "history.elections",
    "EventLog": "history.events",
    "ScoreHistory": "history.events",
    "Steal": "history.events",
    "Executor": "executor",
    "Explanation": "history.tasks",
    "TaskEvent": "history.tasks",
    "FailedGroup": "history.tasks",
    "FailedTask": "history.tasks",
    "FailedTasks": "history.tasks",
    "RandomFailures": "_base.random_failures",
    "LeaderChange": "simulation",
    "SimulationResult": "simulation",
    "Run": "simulation",
    "Simulation": "simulation",
    "Sweep": "simulation",
    "UnfinishedElection": "simulation",
    "Violation": "simulation",
    "Fault": "history.faults",
    "Gap": "history.gaps",
    "as_completed": "future",
    "gather": "future",
    "wait": "future",
    "Leader": "history.members",
    "Member": "history.members",
    "Snapshot": "history.members",
    "StealCounts": "history.members",
    "Leadership": "node",
    "Node": "node",
    "NodeGroup": "node",
    "NodeLoad": "_local.scoring",
    "Limit": "options",
    "CachedResult": "_client.cache",
    "Schedule": "_client.schedules",
    "Stream": "_client.stream",
    "LeadershipStats": "history.summary",
    "Summary": "history.summary",
    "TaskRun": "simulation",
    "TaskSimulation": "simulation",
    "grid": "simulation",
    "per_runner": "_runner.per_runner",
    "mark_client": "_inspect.objects",
    "Task": "tasks",
    "task": "tasks",
    "workflow": "tasks",
    "WORKLOADS": "simulation",
    "Workload": "simulation",
    # Aliases from earlier releases.
    "Outcome": "simulation",
    "Reign": "history.elections",
    "Steadiness": "history.summary",
}
_MODULES = ("certs", "errors", "loads", "scenes", "testing", "viz")
# Modules that were attributes of this package before they moved; see `_base.moved`.
_MOVED_ATTRIBUTES = (
    "changes",
    "codec",
    "controls",
    "digest",
    "exceptions",
    "failures",
    "faults",
    "imports",
    "leadership",
    "live",
    "live_page",
    "local",
    "logs",
    "main_guard",
    "members",
    "names",
    "parts",
    "pickling",
    "registry",
    "runners",
    "schedules",
    "scoring",
    "script",
    "signals",
    "stream",
    "submission",
    "text_file",
    "tracing",
)
_ERRORS = (
    "AuthError",
    "BindError",
    "CancelledError",
    "CodecRefusedError",
    "ConfigError",
    "ConsensusError",
    "CorruptLogError",
    "DataDirLockedError",
    "DivergedError",
    "DuplicateTaskError",
    "FaultInjectionDisabledError",
    "ForkedProcessError",
    "HustingsError",
    "HustingsWarning",
    "IncarnationMismatchError",
    "InsecureBindError",
    "InvalidAddressError",
    "InvalidPeersError",
    "InvalidTaskIdError",
    "LaunchError",
    "MembershipChangeInProgressError",
    "NoClusterError",
    "NoQuorumError",
    "NoTaskError",
    "NodeIdInUseError",
    "NodeNameInUseError",
    "NotSerializableError",
    "PayloadTooLargeError",
    "PlatformError",
    "QueueFullError",
    "RemoteTaskError",
    "RemoteTraceback",
    "RemovedError",
    "Retry",
    "RunnerError",
    "StepError",
    "StoppedError",
    "StorageError",
    "StreamDivergedError",
    "StreamError",
    "StreamUnreadError",
    "TaskError",
    "TaskForgottenError",
    "TaskIdConflictError",
    "TaskIdExpiredError",
    "TaskLostError",
    "TaskMemoryError",
    "TaskNotFoundError",
    "TaskNotRegisteredError",
    "TaskTimeoutError",
    "TlsConfigError",
    "TooManyParentsError",
    "DeadlockError",
    "UnacceptedError",
    "UnsafeMembershipChangeError",
    "VersionMismatchError",
    "WaitTimeoutError",
    "WrongClusterError",
    "WrongNodeError",
)


def __getattr__(name: str) -> Any:
    from importlib import import_module

    if name in _MODULES or name in _MOVED_ATTRIBUTES:
        return import_module(f".{name}", __name__)
    home = "errors" if name in _ERRORS else _HOMES.get(name)
    if home is None:
        raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
    value = getattr(import_module(f".{home}", __name__), name)
    globals()[name] = value
    return value


def __dir__() -> list[str]:
    return sorted({*globals(), *__all__})


class _OldPaths:
    """The last import finder. It finds modules that have moved by their old paths."""

    @staticmethod
    def find_spec(name: str, _path: Any = None, _target: Any = None) -> Any:
        """Part of the import protocol."""
        if not name.startswith("hustings."):
            return None
        from ._base.moved import find

        return find(name)


sys.meta_path.append(_OldPaths)


def _decode(codec: str, body: bytes) -> Any:
    return _real_hooks()[0](codec, body)


def _rebuild(failure: dict[str, Any]) -> BaseException:
    return _real_hooks()[1](failure)


def _real_hooks() -> tuple[Callable[[str, bytes], Any], Callable[[dict[str, Any]], BaseException]]:
    """The first result brings the codec in; from then on the native half calls it directly."""
    from ._serialization import codec

    _core.set_codec_hooks(codec.decode, codec.rebuild)
    return codec.decode, codec.rebuild


_core.set_codec_hooks(_decode, _rebuild)
# Registered before the clusters' own hook, so that it runs after it: first the clusters close,
# then the runtime.
atexit.register(_core.shutdown)

__all__ = [
    "WORKLOADS",
    "CachedResult",
    "Cluster",
    "Config",
    "Election",
    "ElectionConfig",
    "EventLog",
    "Executor",
    "Explanation",
    "FailedGroup",
    "FailedTask",
    "FailedTasks",
    "Failover",
    "Fault",
    "Future",
    "Gap",
    "Handover",
    "Leader",
    "LeaderChange",
    "Leadership",
    "LeadershipPeriod",
    "LeadershipStats",
    "Limit",
    "Limits",
    "Member",
    "Node",
    "NodeGroup",
    "NodeLoad",
    "Outcome",
    "Progress",
    "RandomFailures",
    "Reign",
    "Run",
    "Schedule",
    "ScoreHistory",
    "ScoreWeights",
    "Simulation",
    "SimulationResult",
    "Snapshot",
    "Steadiness",
    "Steal",
    "StealCounts",
    "StealPolicy",
    "Stream",
    "Summary",
    "Sweep",
    "Task",
    "TaskContext",
    "TaskEvent",
    "TaskRun",
    "TaskSimulation",
    "UnfinishedElection",
    "Violation",
    "Workload",
    "__version__",
    "as_completed",
    "certs",
    "current_cluster",
    "errors",
    "gather",
    "get_context",
    "grid",
    "loads",
    "mark_client",
    "per_runner",
    "scenes",
    "task",
    "testing",
    "viz",
    "wait",
    "workflow",
]
__all__ += _ERRORS
