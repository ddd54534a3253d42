"""A self-electing task cluster.

A first program needs these names:

    hs.task             make a function a task
    hs.Cluster.local    start a cluster on this machine
    hs.Cluster.connect  connect to a cluster that runs
    hs.Task.submit      run one call, and get its future
    hs.Task.map         run one call for each item
    hs.Task.options     set retries, a timeout or other options
    hs.Future.result    wait for one result
    hs.gather           wait for many results, in order
    hs.as_completed     take futures as they finish
    hs.get_context      inside a task: its attempt, progress and steps
    hs.HustingsError    catch any error of the cluster
    hs.testing.inline   run tasks in a unit test, without a cluster

>>> import hustings as hs
>>> @hs.task(retries=3)
... def square(x: int) -> int:
...     return x * x
>>> with hs.Cluster.local(3) as c:  # doctest: +SKIP
...     print(square.submit(9).result())
81

``help(hs.Cluster.local)`` describes one name. docs/reference.md lists all others by topic.
"""

from __future__ import annotations

import atexit
import sys
from typing import TYPE_CHECKING, Any

from . import _core
from ._core import Future as Future, __version__ as __version__

if TYPE_CHECKING:
    from collections.abc import Callable

    from . import (
        certs as certs,
        errors as errors,
        loads as loads,
        scenes as scenes,
        testing as testing,
        viz as viz,
    )
    from ._base.around import Work as Work, around as around
    from ._base.random_failures import RandomFailures as RandomFailures
    from ._client.cache import CachedResult as CachedResult
    from ._client.insight.description import TaskDescription as TaskDescription
    from ._client.insight.stack import TaskStack as TaskStack
    from ._client.schedules import Schedule as Schedule
    from ._client.stream import Stream as Stream
    from ._inspect.objects import mark_client as mark_client
    from ._local.scoring import NodeLoad as NodeLoad
    from ._runner.per_runner import per_runner as per_runner
    from .cluster import Cluster as Cluster, current_cluster as current_cluster
    from .config import (
        Config as Config,
        ElectionConfig as ElectionConfig,
        Limits as Limits,
        ScoreWeights as ScoreWeights,
        StealPolicy as StealPolicy,
    )
    from .context import (
        Progress as Progress,
        TaskContext as TaskContext,
        get_context as get_context,
    )
    from .errors import *  # noqa: F403
    from .executor import Executor as Executor
    from .future import as_completed as as_completed, gather as gather, wait as wait
    from .history.elections import (
        Election as Election,
        Failover as Failover,
        Handover as Handover,
        LeadershipPeriod as LeadershipPeriod,
    )
    from .history.events import EventLog as EventLog, ScoreHistory as ScoreHistory, Steal as Steal
    from .history.faults import Fault as Fault
    from .history.gaps import Gap as Gap
    from .history.members import (
        ClientUsage as ClientUsage,
        Leader as Leader,
        Member as Member,
        Snapshot as Snapshot,
        StealCounts as StealCounts,
    )
    from .history.summary import LeadershipStats as LeadershipStats, Summary as Summary
    from .history.tasks import (
        Explanation as Explanation,
        FailedGroup as FailedGroup,
        FailedTask as FailedTask,
        FailedTasks as FailedTasks,
        TaskEvent as TaskEvent,
    )
    from .node import Node as Node
    from .node.group import NodeGroup as NodeGroup
    from .node.leadership import Leadership as Leadership
    from .options import Limit as Limit
    from .simulation import (
        WORKLOADS as WORKLOADS,
        Interval as Interval,
        LeaderChange as LeaderChange,
        Message as Message,
        NodeState as NodeState,
        Run as Run,
        SimulatedTask as SimulatedTask,
        SimulatedWorker as SimulatedWorker,
        Simulation as Simulation,
        SimulationResult as SimulationResult,
        Sweep as Sweep,
        TaskRun as TaskRun,
        TaskSimulation as TaskSimulation,
        TaskSweep as TaskSweep,
        UnfinishedElection as UnfinishedElection,
        Violation as Violation,
        Workload as Workload,
        grid as grid,
    )
    from .tasks import Task as Task, task as task, workflow as workflow

# A runner, a node's process and `hustings --help` need little of this: the rest is imported when it
# is first named.
_NAMES = {
    "_base.random_failures": "RandomFailures",
    "_client.cache": "CachedResult",
    "_client.schedules": "Schedule",
    "_client.stream": "Stream",
    "_inspect.objects": "mark_client",
    "_local.scoring": "NodeLoad",
    "_base.around": "Work around",
    "_runner.per_runner": "per_runner",
    "cluster": "Cluster current_cluster",
    "config": "Config ElectionConfig Limits ScoreWeights StealPolicy",
    "context": "Progress TaskContext get_context",
    "executor": "Executor",
    "future": "as_completed gather wait",
    "history.elections": "Election Failover Handover LeadershipPeriod",
    "history.events": "EventLog ScoreHistory Steal",
    "history.faults": "Fault",
    "history.gaps": "Gap",
    "history.members": "ClientUsage Leader Member Snapshot StealCounts",
    "history.summary": "LeadershipStats Summary",
    "history.tasks": "Explanation FailedGroup FailedTask FailedTasks TaskEvent",
    "_client.insight.description": "TaskDescription",
    "_client.insight.stack": "TaskStack",
    "node": "Leadership Node NodeGroup",
    "options": "Limit",
    "simulation": "Interval LeaderChange Message NodeState Run SimulatedTask SimulatedWorker "
    "Simulation SimulationResult Sweep TaskRun TaskSimulation TaskSweep UnfinishedElection "
    "Violation WORKLOADS Workload grid",
    "tasks": "Task task workflow",
}
_HOMES = {name: home for home, names in _NAMES.items() for name in names.split()}
_MODULES = ("certs", "errors", "loads", "scenes", "testing", "viz")


def __getattr__(name: str) -> Any:
    from importlib import import_module

    if name in _MODULES:
        return import_module(f".{name}", __name__)
    if name == "__all__":
        return ["Future", "__version__", *_HOMES, *_MODULES, *__getattr__("errors").__all__]
    home = _HOMES.get(name)
    if home is None and name[:1].isupper() and name in __getattr__("errors").__all__:
        home = "errors"
    if home is None:
        raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
    value = getattr(import_module(f".{home}", __name__), name)
    globals()[name] = value
    return value


def __dir__() -> list[str]:
    return list({*__getattr__("__all__"), *(name for name in globals() if name.startswith("__"))})


class _Finder:
    """The last import finder. It finds the modules of this package that have no file in it."""

    @staticmethod
    def find_spec(name: str, _path: Any = None, _target: Any = None) -> Any:
        """Part of the import protocol."""
        if not name.startswith("hustings."):
            return None
        if name == "hustings.v1":
            import os
            from importlib.machinery import PathFinder

            # protoc writes its stubs to hustings/v1/, and this package hides that folder.
            return PathFinder.find_spec(name, [os.path.join(x, "hustings") for x in sys.path])
        from ._base.stored_names import find_module

        return find_module(name)


sys.meta_path.append(_Finder)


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
@atexit.register
def _shut_down() -> None:
    try:
        if script_end := sys.modules.get("hustings._client.script_end"):
            script_end.end_rest()
    finally:
        _core.shutdown()
