"""The result of one run of a ``Simulation``."""

from __future__ import annotations

import math
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any, TypeVar, cast

from .. import _core
from .._base.numbers import number, plain
from .._local.scoring import SimulatedScore
from ..errors import HustingsError
from ..history.events import EventLog
from ..history.layout import Layout
from ..history.members import html_table
from ..history.tables import Listing
from ..replay import Replay, replay, spans_s
from ..replay.messages import Recording
from .recorded import Message, NodeState, message_table, state_table
from .repeating import Repeatable

T = TypeVar("T")


def call_native(run: Callable[..., T], spec: Mapping[str, Any], *arguments: Any) -> T:
    """Run a native simulation. Raises the error of its ``score_fn``, if that has failed."""
    score = None if spec["score_fn"] is None else SimulatedScore(spec["score_fn"])
    try:
        return run({**spec, "score_fn": score}, *arguments)
    finally:
        if score is not None and score.error is not None:
            raise score.error


@dataclass(frozen=True)
class LeaderChange:
    """One change of leader of a simulated cluster, by the simulation's own clock."""

    term: int
    leader: str
    cause: str
    """``"founding"``, ``"failover"``, ``"handover"``, or ``"needless"`` (the old one was well)."""
    at_s: float
    """When the new leader began, in virtual seconds."""
    duration_s: float | None
    """Since the old leader was lost, or began to hand over."""
    accepted_s: float | None
    """Since then until the first write was acknowledged; ``None``: nobody wrote."""
    best: str | None
    """The best-ranked survivor that could win; ``None``: the survivors' tables did not agree."""
    terms: int
    """Terms it took; 1 if the first candidate won."""

    @property
    def best_won(self) -> bool | None:
        """Whether the best-ranked survivor leads now; ``None`` if there was no agreed best."""
        return None if self.best is None else self.best == self.leader


@dataclass(frozen=True)
class UnfinishedElection:
    """An election that had no winner when its run ended."""

    cause: str
    """As for :class:`LeaderChange`."""
    since_s: float
    """When the old leader was lost, in virtual seconds."""
    waited_s: float
    """From then until the end of the run. The election would have taken longer."""


@dataclass(frozen=True)
class Violation:
    """A promise that was broken; there are none unless a bug was planted, or found."""

    promise: str
    """Its number: ``"G1"`` and so on."""
    at_s: float
    problem: str


@dataclass(frozen=True)
class TaskFigures:
    """The checker's counts for the tasks of one run (``docs/rules/simulation.md``)."""

    submitted: int
    accepted: int
    outcomes: int
    """Tasks that have an outcome."""
    attempts: int
    """Attempts that began."""
    lost: int
    """Accepted, and they never came out."""
    double: int
    """One attempt of them began at two nodes."""
    invented: int
    """They came out, and nobody had put them in."""
    contradicting: int
    """Two of their outcomes differ."""
    drained_s: float | None
    """Virtual seconds from healing until everything accepted had its outcome."""


@dataclass(frozen=True)
class SimulationResult(Repeatable):
    """The result of one simulation run, without its events."""

    seed: int
    duration_s: float
    """Virtual seconds, healing included."""
    changes: tuple[LeaderChange, ...]
    violations: tuple[Violation, ...]
    faults: Mapping[str, int]
    """Faults injected and repaired, by kind."""
    writes: tuple[int, int]
    """Sent, and acknowledged."""
    messages: int
    facts: int
    """The number of observations that the invariants checked."""
    trace: str
    """A digest of every message and its time: the same seed gives the same trace."""
    healed_s: float | None
    """Virtual seconds from the end of all faults until every node served again; ``None`` if it was
    not asked for, or never came."""
    tasks: TaskFigures | None = None
    """``None`` where nobody submitted any."""
    nodes: tuple[str, ...] = ()
    """The names of the voters."""
    setting: str = ""
    """Its label in a sweep over settings."""
    values: Mapping[str, Any] = field(default_factory=dict)
    """The values that such a sweep gave it from lists."""
    unfinished: UnfinishedElection | None = field(default=None, kw_only=True)
    """The last election, if nobody leads at the end. It is not among ``changes``."""

    def failovers(self) -> list[LeaderChange]:
        """The unplanned changes of leader."""
        return [change for change in self.changes if change.cause == "failover"]

    @property
    def failover_s(self) -> float:
        """The mean duration of its failovers: NaN without one, infinite if one is unfinished."""
        took = [x.duration_s for x in self.failovers() if x.duration_s is not None]
        took += [math.inf] if self.unfinished and self.unfinished.cause == "failover" else []
        return sum(took) / len(took) if took else math.nan

    @property
    def needless(self) -> int:
        """The number of elections without a cause: they replaced a leader that was well."""
        return sum(change.cause == "needless" for change in self.changes)

    def rerun(self) -> Run:
        """Runs it again, with all of its events, which a sweep does not keep.

        Raises:
            HustingsError: It came out differently, because a ``score_fn`` has a state of its own.
        """
        return cast(Run, self._repeat(self.seed, "trace"))

    def __repr__(self) -> str:
        broken = f", {len(self.violations)} BROKEN PROMISES" if self.violations else ""
        unfinished = ", 1 unfinished election" if self.unfinished else ""
        return (
            f"{type(self).__name__}(seed={self.seed}, {self.duration_s:.0f} virtual s, "
            f"{len(self.changes)} leaders, {len(self.failovers())} failovers{unfinished}{broken})"
        )


@dataclass(frozen=True, repr=False)
class Run(SimulationResult):
    """One simulated run, with the events that a live cluster records, in virtual time."""

    events: EventLog = field(default_factory=lambda: EventLog([]))
    task_rows: Sequence[Mapping[str, Any]] = ()
    """The task events of clients and nodes, in order, as input for the history checker."""
    positions: Mapping[str, tuple[float, float]] = field(default_factory=dict, kw_only=True)
    """Where each node stands."""
    reach: tuple[float, float] = field(default=(math.inf, math.inf), kw_only=True)
    """How far the leader assigns, and how far nodes steal."""
    _spec: Mapping[str, Any] = field(default_factory=dict, repr=False, compare=False)
    """The arguments that repeat the run."""

    def __post_init__(self) -> None:
        self.events._with_layout(Layout(self.positions, self.reach))

    def replay(self, term: int | None = None) -> Replay:
        """A page that plays the elections in slow motion, message by message; in a notebook it
        shows itself, and ``.save("election.html")`` writes it.

        It opens with the election of ``term``; without one, with the first after the founding. The
        run is repeated for it, since no run records messages that nobody may ask for.

        Raises:
            ConfigError: The replay has no election of that term, with or without a winner.
            HustingsError: The run could not be repeated.
            ValueError: There was no election.
        """
        return replay(self.events, term, self._record(spans_s(self.events, term)))

    def messages_between(
        self, since_s: float = 0.0, until_s: float | None = None
    ) -> Listing[Message]:
        """The messages that were sent from ``since_s`` until before ``until_s``, in that order: a
        list with ``to_pandas()``. By default until the end. The run is repeated to record them.

        Raises:
            ConfigError: A time is outside the run.
            HustingsError: They are 300 000 or more, or the run could not be repeated.
        """
        since_s = number("since_s", since_s, 0.0, self.duration_s)
        until_s = number("until_s", math.inf if until_s is None else until_s, since_s, math.inf)
        result = self._observe(recorded_s=[(since_s, min(until_s, self.duration_s + 1.0))])
        if result["is_truncated"]:
            count = len(result["recorded"])
            raise HustingsError(f"{count} messages or more were sent then: give a shorter time")
        return message_table(Recording.of(result).messages, self.events)

    def states_at(self, at_s: float | Iterable[float]) -> Listing[NodeState]:
        """The state of every node after all that happened until ``at_s``: a list with
        ``to_pandas()``. The run is repeated for each call, so give many times at once.

        Raises:
            ConfigError: A time is outside the run.
            HustingsError: The run could not be repeated.
        """
        given = plain(at_s)
        given = given if isinstance(given, Iterable) and not isinstance(given, str) else [given]
        times = sorted(number("at_s", at, 0.0, self.duration_s) for at in given)
        return state_table(times, self._observe(sampled_s=times)["states"], self.events)

    def _record(self, spans_s: Sequence[tuple[float, float]]) -> Recording:
        return Recording.of(self._observe(recorded_s=spans_s)).for_replay()

    def _observe(self, **times: Sequence[Any]) -> dict[str, Any]:
        """Run again, and record what the simulator keeps only on request."""
        spec = {**self._spec, "sampled_s": [], **times}
        result = call_native(_core.run_simulation, spec)
        if result["trace"] != self.trace:
            raise HustingsError(
                "the run did not repeat itself: it was made by another build, or its score_fn "
                "does not depend on its argument alone"
            )
        return result

    def _repr_html_(self) -> str:
        rows: list[tuple[object, ...]] = [
            (
                f"{c.at_s:.2f}",
                c.term,
                c.leader,
                c.cause,
                "-" if c.duration_s is None else f"{c.duration_s * 1e3:.1f}",
                {None: "-", True: "yes", False: "no"}[c.best_won],
            )
            for c in self.changes
        ]
        if (last := self.unfinished) is not None:
            rows.append(("never", "-", "nobody", last.cause, f"> {last.waited_s * 1e3:.1f}", "-"))
        header = ("at, s", "term", "leader", "by", "without a leader, ms", "best won")
        return html_table(repr(self), header, rows)
