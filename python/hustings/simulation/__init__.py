"""Clusters simulated under virtual time: the same seed gives the same run.

``Simulation`` covers elections and faults, ``TaskSimulation`` the placement and stealing of tasks
among thousands of workers. ``verdict`` checks a history of tasks, simulated or real.
"""

from .clusters import MAX_NODES, MAX_SECONDS, MAX_WORKERS, NEIGHBOURS, Simulation, Step, Way
from .results import (
    LeaderChange,
    Outcome,
    Run,
    SimulationResult,
    TaskFigures,
    UnfinishedElection,
    Violation,
)
from .scheduling import ClientRun, Stays, TaskRun, TaskSimulation, grid
from .sweeps import Sweep
from .workloads import WORKLOADS, Workload

__all__ = [
    "MAX_NODES",
    "MAX_SECONDS",
    "MAX_WORKERS",
    "NEIGHBOURS",
    "WORKLOADS",
    "ClientRun",
    "LeaderChange",
    "Outcome",
    "Run",
    "Simulation",
    "SimulationResult",
    "Stays",
    "Step",
    "Sweep",
    "TaskFigures",
    "TaskRun",
    "TaskSimulation",
    "UnfinishedElection",
    "Violation",
    "Way",
    "Workload",
    "grid",
]
