"""The results of many runs, over seeds and settings: as a table, and in a few figures."""

from __future__ import annotations

import math
import statistics
from collections import Counter, defaultdict
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import asdict, fields
from typing import TYPE_CHECKING, Any

from ..history.members import html_table
from ..history.tables import optional_module
from .intervals import Figure, Interval, intervals
from .results import LeaderChange, SimulationResult, UnfinishedElection, Violation

if TYPE_CHECKING:
    import pandas  # type: ignore[import-untyped,unused-ignore]

CAUSES = ("founding", "failover", "handover", "needless")


class Sweep(Sequence[SimulationResult]):
    """Many runs of a simulation, one for each seed and setting. ``sweep[label]`` has the runs of
    one setting."""

    def __init__(self, outcomes: Iterable[SimulationResult]) -> None:
        self._outcomes = tuple(outcomes)

    def changes(self) -> list[LeaderChange]:
        """Every change of leader in every run."""
        return [change for outcome in self._outcomes for change in outcome.changes]

    def failovers(self) -> list[LeaderChange]:
        """Every unplanned change of leader in every run."""
        return [change for change in self.changes() if change.cause == "failover"]

    def unfinished(self, cause: str | None = None) -> list[UnfinishedElection]:
        """The elections that had no winner when their runs ended: all, or those of one
        ``cause``."""
        found = (outcome.unfinished for outcome in self._outcomes)
        return [x for x in found if x is not None and cause in (None, x.cause)]

    @property
    def violations(self) -> list[tuple[int, Violation]]:
        """Every broken promise, with the seed that shows it."""
        return [(o.seed, violation) for o in self._outcomes for violation in o.violations]

    @property
    def best_share(self) -> float:
        """The share of failovers won by the best-ranked survivor, of those with an agreed best."""
        judged = [c.best_won for c in self.failovers() if c.best_won is not None]
        return sum(judged) / len(judged) if judged else math.nan

    def by_setting(self) -> dict[str, Sweep]:
        """The runs of each setting, by its label."""
        groups: dict[str, list[SimulationResult]] = defaultdict(list)
        for outcome in self._outcomes:
            groups[outcome.setting].append(outcome)
        return {label: Sweep(outcomes) for label, outcomes in groups.items()}

    def intervals(self, figure: Figure, confidence: float = 0.95) -> dict[str, Interval]:
        """The mean of a figure with its confidence interval, by the label of each setting.

        Args:
            figure: An attribute of :class:`SimulationResult`, such as ``"failover_s"`` or
                ``"needless"``, or a function from a run to a number.
            confidence: From 0.5 to 0.9999.
        """
        return intervals(self.by_setting(), figure, confidence)

    def wins(self, cause: str | None = None) -> dict[str, int]:
        """How many elections each node won: all, or those of one ``cause``, such as
        ``"failover"``."""
        if cause is not None and cause not in CAUSES:
            raise ValueError(f"cause={cause!r}: give one of {', '.join(CAUSES)}, or None")
        won = Counter(c.leader for c in self.changes() if cause in (None, c.cause))
        return {name: won[name] for outcome in self._outcomes for name in outcome.nodes}

    def fairness(self, cause: str | None = None) -> float:
        """Jain's index of the :meth:`wins`: 1 if all nodes win equally often, 1/n if one of n wins
        all, NaN without an election."""
        wins = self.wins(cause).values()
        squares = sum(count**2 for count in wins)
        return sum(wins) ** 2 / (len(wins) * squares) if squares else math.nan

    def to_dicts(self) -> list[dict[str, Any]]:
        """One row for each election: ``setting``, the values from lists, ``seed``, and the fields
        of :class:`LeaderChange` with ``best_won``. An election without a winner has ``unfinished``
        set, and of those fields only its ``cause``."""
        return [
            {"setting": run.setting, **run.values, "seed": run.seed} | election
            for run in self._outcomes
            for election in _elections(run)
        ]

    def to_pandas(self) -> pandas.DataFrame:
        """The rows of :meth:`to_dicts` as a data frame. Needs pandas."""
        frame = optional_module("pandas", "to_pandas").DataFrame(self.to_dicts())
        kinds = {"duration_s": "float64", "accepted_s": "float64", "best_won": "boolean"}
        kinds |= {"term": "Int64", "terms": "Int64"} if self.unfinished() else {}
        return frame.astype(kinds) if len(frame) else frame

    def __getitem__(self, index: Any) -> Any:
        if isinstance(index, str):
            return self.by_setting()[index]
        if isinstance(index, slice):
            return Sweep(self._outcomes[index])
        return self._outcomes[index]

    def __len__(self) -> int:
        return len(self._outcomes)

    def __repr__(self) -> str:
        hours = sum(o.duration_s for o in self._outcomes) / 3600
        count = len(self.by_setting())
        settings = f" of {count} settings" if count > 1 else ""
        best = "" if math.isnan(self.best_share) else f"best won {self.best_share:.2%}, "
        unfinished = f"{len(x)} unfinished elections, " if (x := self.unfinished()) else ""
        return (
            f"Sweep({len(self)} runs{settings}, {hours:.1f} virtual hours, "
            f"{len(self.failovers())} failovers, {unfinished}{best}"
            f"{len(self.violations)} broken promises)"
        )

    def _repr_html_(self) -> str:
        counted = ("runs", "elections", "failovers", "unfinished")
        header = ("setting", *counted, "median, ms", "best won", "fairness")
        rows = []
        for label, runs in self.by_setting().items():
            took = [c.duration_s * 1e3 for c in runs.failovers() if c.duration_s is not None]
            took += [math.inf] * len(runs.unfinished("failover"))
            median = f"{statistics.median(took):.1f}".replace("inf", "unfinished") if took else "-"
            best = "-" if math.isnan(runs.best_share) else f"{runs.best_share:.0%}"
            counts = len(runs), len(runs.changes()), len(runs.failovers()), len(runs.unfinished())
            rows.append((label or "-", *counts, median, best, f"{runs.fairness():.2f}"))
        return html_table(repr(self), header, rows)


def _elections(run: SimulationResult) -> Iterator[dict[str, Any]]:
    for change in run.changes:
        yield {**asdict(change), "best_won": change.best_won, "unfinished": False}
    if run.unfinished is not None:
        empty = dict.fromkeys([*(field.name for field in fields(LeaderChange)), "best_won"])
        yield {**empty, "cause": run.unfinished.cause, "unfinished": True}
