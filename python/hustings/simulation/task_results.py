"""The results of a ``TaskSimulation``: one run, and a sweep of many."""

from __future__ import annotations

import math
from collections import defaultdict
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Any, SupportsIndex, cast, overload

from ..history.events import EventLog
from ..history.layout import Layout
from ..history.members import html_table
from ..history.tables import optional_module
from .intervals import Figure, Interval, intervals
from .repeating import Repeatable

if TYPE_CHECKING:
    import pandas  # type: ignore[import-untyped,unused-ignore]


@dataclass(frozen=True)
class Stays:
    """Lengths of time in seconds."""

    mean: float
    p50: float
    p99: float
    max: float


@dataclass(frozen=True)
class ClientRun:
    """The result of one client in a simulated run of tasks."""

    makespan_s: float
    """From its first submission to its last outcome."""
    stays: Stays
    """From a task's submission to its outcome."""
    share: float
    """Its part of the slots' time, from the start of the last client until one has started its last
    task; NaN if there was no such time."""


@dataclass(frozen=True)
class TaskRun(Repeatable):
    """The result of one simulated run of tasks."""

    seed: int
    tasks: int
    """How many there were to do."""
    finished: int
    """How many have an outcome."""
    failed: int
    """How many of these have failed, because too many workers died under them. The makespan and the
    stays count them until their failure."""
    makespan_s: float
    """From the first submission to the last outcome, as the client sees both; NaN where something
    never came out."""
    bound_s: float
    """The lower bound of the makespan: the work over the speed of all workers, or if that is
    greater, the last end if each task got the fastest worker as it comes."""
    stays: Stays
    """From a task's submission to its outcome, without the tasks of the warm-up."""
    ideal: Stays
    """The same where one queue feeds the fastest free place, first come first served, without any
    delay."""
    steals: int
    """Tasks that moved from a victim to a thief."""
    copies: int
    """Copies of attempts that took too long."""
    calls: int
    """How often an idle worker asked for work."""
    refused: Mapping[str, int]
    """The requests and tasks that were refused, by reason."""
    idle: Stays
    """Spells in which a worker was idle although there was work within its reach."""
    idle_spells: int
    """How many of them."""
    idle_s: float
    """Their sum."""
    busy_s: float
    """All attempts that ran to their end, in seconds of slots."""
    entries: int
    """Entries of the log."""
    late: int
    """Completions that came after their attempt had been replaced."""
    deaths: int
    """Workers that died."""
    flaws: int
    """The number of lost, double, invented or contradicting tasks, plus one if there is
    ``unfairness``."""
    began_s: float
    """When work began, in seconds of the rows."""
    positions: Mapping[str, tuple[float, float]] = field(repr=False)
    """Where each worker stands."""
    speeds: Mapping[str, float] = field(repr=False)
    reach: tuple[float, float] = field(default=(math.inf, math.inf), repr=False)
    """How far the leader may assign, and how far thieves may steal."""
    events: EventLog = field(default_factory=lambda: EventLog([]), repr=False)
    """The events that the leaders recorded."""
    task_rows: Sequence[Mapping[str, Any]] = field(default=(), repr=False)
    """The task events of clients and workers, as input for the history checker."""
    clients: Sequence[ClientRun] = field(default=(), repr=False)
    """One for each workload."""
    wide_waits: Stays = field(default=Stays(0.0, 0.0, 0.0, 0.0), repr=False)
    """How long wide tasks waited as the oldest of their client."""
    unfairness: str | None = field(default=None, repr=False)
    """The task that others passed for longer than the scheduler promises, if there is one."""
    setting: str = ""
    """Its label in a sweep over settings."""
    values: Mapping[str, Any] = field(default_factory=dict)
    """The values that such a sweep gave it from lists."""

    def __post_init__(self) -> None:
        self.events._with_layout(Layout(self.positions, self.reach, began_s=self.began_s))

    @property
    def over_bound(self) -> float:
        """The makespan as a multiple of its lower bound; 1 is perfect."""
        return self.makespan_s / self.bound_s

    @property
    def steals_per_task(self) -> float:
        """Steals for each task that has an outcome."""
        return self.steals / self.finished if self.finished else math.nan

    def rerun(self) -> TaskRun:
        """Runs it again, with all of its events, which a sweep does not keep.

        Raises:
            HustingsError: It came out differently, because a policy has a state of its own.
        """
        return cast(TaskRun, self._repeat(self.seed, "stays", "steals", "calls", "entries"))

    def __repr__(self) -> str:
        setting = f"{self.setting!r}, " if self.setting else ""
        failed = f", {self.failed} FAILED" if self.failed else ""
        return (
            f"TaskRun({setting}seed={self.seed}, {self.finished} of {self.tasks} tasks on "
            f"{len(self.positions)} workers{failed}, makespan {self.makespan_s:.3f} s = "
            f"{self.over_bound:.3f} x the bound {self.bound_s:.3f} s, {self.steals} steals)"
        )

    def _repr_html_(self) -> str:
        def ms(seconds: float) -> str:
            return f"{seconds * 1e3:.1f} ms"

        refused = ", ".join(f"{why} {count}" for why, count in self.refused.items() if count)
        rows = [
            ("makespan", f"{self.makespan_s:.3f} s"),
            ("lower bound", f"{self.bound_s:.3f} s"),
            ("makespan / bound", f"{self.over_bound:.3f}"),
            ("stay p50, p99", f"{ms(self.stays.p50)}, {ms(self.stays.p99)}"),
            ("steals per task", f"{self.steals_per_task:.3f}"),
            ("calls for work, refused", f"{self.calls}; {refused or 'none'}"),
            ("idle beside work, p99", ms(self.idle.p99)),
        ]
        return html_table(repr(self), ("", ""), rows)


class TaskSweep(list[TaskRun]):
    """The list of the runs of a sweep: all seeds of the first setting, then those of the next.
    ``sweep[label]`` has the runs of one setting."""

    @overload
    def __getitem__(self, index: SupportsIndex) -> TaskRun: ...
    @overload
    def __getitem__(self, index: slice) -> list[TaskRun]: ...
    @overload
    def __getitem__(self, index: str) -> TaskSweep: ...
    def __getitem__(self, index: Any) -> Any:
        return self.by_setting()[index] if isinstance(index, str) else super().__getitem__(index)

    def by_setting(self) -> dict[str, TaskSweep]:
        """The runs of each setting, by its label."""
        groups: dict[str, TaskSweep] = defaultdict(TaskSweep)
        for run in self:
            groups[run.setting].append(run)
        return dict(groups)

    def intervals(self, figure: Figure, confidence: float = 0.95) -> dict[str, Interval]:
        """The mean of a figure with its confidence interval, by the label of each setting.

        Args:
            figure: An attribute of :class:`TaskRun`, such as ``"makespan_s"`` or ``"stays.p99"``,
                or a function from a run to a number.
            confidence: From 0.5 to 0.9999.
        """
        return intervals(self.by_setting(), figure, confidence)

    def to_pandas(self) -> pandas.DataFrame:
        """One row for each run: ``setting``, the values from lists, and the run's numbers, such as
        ``seed`` and ``stays.mean``. Needs pandas."""
        rows = [{"setting": run.setting, **run.values, **dict(_numbers(run))} for run in self]
        return optional_module("pandas", "to_pandas").DataFrame(rows)

    def _repr_html_(self) -> str:
        figures = ("makespan_s", "stays.mean", "stays.p99", "steals_per_task")
        columns = [self.intervals(figure) for figure in figures]
        rows = [
            (label or "-", len(runs), *(column[label] for column in columns))
            for label, runs in self.by_setting().items()
        ]
        return html_table(
            "Means with 95 % confidence intervals", ("setting", "runs", *figures), rows
        )


def _numbers(figures: TaskRun | Stays, prefix: str = "") -> Iterator[tuple[str, float]]:
    for name, value in vars(figures).items():
        if isinstance(value, Stays):
            yield from _numbers(value, f"{name}.")
        elif isinstance(value, (int, float)):
            yield prefix + name, value
