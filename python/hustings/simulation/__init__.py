"""Clusters simulated under virtual time: the same seed gives the same run.

``Simulation`` covers elections and faults, ``TaskSimulation`` the placement and stealing of tasks
among thousands of workers. ``verdict`` checks a history of tasks, simulated or real.
"""

from .._base.stored_names import restore_class_names
from .clusters import MAX_NODES, MAX_SECONDS, MAX_WORKERS, NEIGHBOURS, Simulation, Step, Way
from .intervals import Interval
from .policies import SimulatedTask, SimulatedWorker
from .recorded import Message, NodeState
from .results import (
    LeaderChange,
    Run,
    SimulationResult,
    TaskFigures,
    UnfinishedElection,
    Violation,
)
from .scheduling import TaskSimulation, grid
from .sweeps import Sweep
from .task_results import ClientRun, Stays, TaskRun, TaskSweep
from .workloads import WORKLOADS, Workload

__all__ = [
    "MAX_NODES",
    "MAX_SECONDS",
    "MAX_WORKERS",
    "NEIGHBOURS",
    "WORKLOADS",
    "ClientRun",
    "Interval",
    "LeaderChange",
    "Message",
    "NodeState",
    "Run",
    "SimulatedTask",
    "SimulatedWorker",
    "Simulation",
    "SimulationResult",
    "Stays",
    "Step",
    "Sweep",
    "TaskFigures",
    "TaskRun",
    "TaskSimulation",
    "TaskSweep",
    "UnfinishedElection",
    "Violation",
    "Way",
    "Workload",
    "grid",
]


restore_class_names(__name__)
