"""The history of a cluster as rows: filtered, summed up as elections, scores, faults and steals, or
made a data frame."""

from __future__ import annotations

import itertools
import os
from bisect import bisect_left
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from functools import cached_property
from pathlib import Path
from typing import TYPE_CHECKING, Any, overload

from .._base.texts import check_texts
from ..errors import ConfigError, did_you_mean
from .cells import from_cells, to_cells
from .crashes import read_crashes
from .elections import (
    Election,
    ElectionHistory,
    ElectionReader,
    Failover,
    Handover,
    LeadershipPeriod,
)
from .faults import Fault, read_downtimes, read_faults
from .fields import Row, with_fields
from .files import read_table, write_table
from .foundings import split_by_cluster
from .gaps import Gap, find_gaps
from .layout import Layout
from .ordering import natural_order
from .summary import LeadershipStats, Summary, is_electing, summarise
from .tables import ROW_TYPES, Listing, arrow_table, pandas_frame, polars_frame

if TYPE_CHECKING:
    import pandas  # type: ignore[import-untyped,unused-ignore]
    import polars
    import pyarrow  # type: ignore[import-untyped,unused-ignore]

    from ..replay import Replay


KINDS = (
    "node_started",
    "node_stopped",
    "suspected",
    "false_suspicion",
    "polled",
    "poll_lost",
    "campaigned",
    "voted",
    "vote_refused",
    "became_leader",
    "stepped_down",
    "followed",
    "handover_started",
    "scored",
    "score_corrected",
    "loaded",
    "storage_failed",
    "disk_changed",
    "recovered",
    "rejoined",
    "second_history",
    "member_joined",
    "member_silent",
    "node_avoided",
    "node_recovered",
    "member_lost",
    "member_moved",
    "peer_down",
    "peer_up",
    "peer_stopping",
    "runner_ready",
    "callback_failed",
    "events_dropped",
    "stolen",
    "copied",
    "retried",
    "reassigned",
    "task_failed",
    "limit_changed",
    "late_completion",
    "schedule_changed",
    "schedule_skipped",
    "fault",
)
"""Every value of the ``kind`` column."""


@dataclass(frozen=True)
class Steal:
    """A task that an idle node took over."""

    task_id: str
    victim: str
    thief: str
    at_us: int

    def __repr__(self) -> str:
        return f"Steal({self.victim} -> {self.thief}, task {self.task_id})"


@dataclass(frozen=True)
class ScoreHistory:
    """What the leaders wrote down about one node's score, in order of time."""

    node: str
    at_us: list[int] = field(default_factory=list)
    scores: list[float] = field(default_factory=list)
    ranks: list[int] = field(default_factory=list)
    """0 is the best: first in line."""
    synthetic: bool = False
    """True if the scores come from a load that was given, not measured."""

    def __repr__(self) -> str:
        last = f", last {self.scores[-1]:.2f} at rank {self.ranks[-1]}" if self.scores else ""
        kind = "synthetic scores" if self.synthetic else "scores"
        return f"ScoreHistory({self.node}, {len(self.scores)} {kind}{last})"


def _current_scores(rows: Iterable[Row]) -> Iterator[Row]:
    """Yield the scores that the newest leader of one cluster wrote at each time."""
    newest = 0
    for row in rows:
        if row["kind"] == "became_leader":
            newest = max(newest, int(row["term"]))
        elif row["kind"] == "scored" and row["term"] >= newest:
            yield row


def _as_rows(given: Any) -> tuple[list[Row], bool]:
    """Return the rows of a data frame or of any iterable, and whether they come from a table."""
    if isinstance(given, (str, os.PathLike)):
        raise TypeError(f"{given!r}: give rows or a data frame; EventLog.load(path) reads a file")
    if hasattr(given, "notna"):
        return given.astype(object).where(given.notna(), None).to_dict("records"), True
    if hasattr(given, "columns"):
        return given.to_pylist() if hasattr(given, "to_pylist") else given.to_dicts(), True
    rows = list(given)
    return rows, bool(rows) and ("time" in rows[0] or "layout" in rows[0])


class EventLog(Sequence[Row]):
    """Rows of history in order of time; frozen.

    Each row carries the wall clock of the node that wrote it (``at_us``, microseconds since 1970).
    On one machine, and in simulation, that is one clock; rows of several machines are ordered as
    well as their clocks agree. Elections are read in order of term, which needs no clock.

    ``rows`` may also be a data frame, such as ``pandas.read_csv`` makes of a saved history.
    """

    _layout = Layout()
    _whole: EventLog | None = None
    """The history that this one is a part of."""

    def __init__(
        self, rows: Iterable[Mapping[str, Any]], names: Mapping[str, str] | None = None
    ) -> None:
        rows, is_table = _as_rows(rows)
        if is_table:
            rows, self._layout = from_cells(rows)
        self._rows = sorted(
            map(with_fields, rows),
            key=lambda r: (r.get("at_us", 0), r.get("node") or "", r.get("seq", 0)),
        )
        self._names = {str(k): v for k, v in (names or {}).items()}
        # Of a node whose own rows are lost, others know the name. Theirs is still text in a table.
        named = (
            x for x in self._rows if x.get("kind") in ("member_joined", "member_lost", "peer_down")
        )
        for node, name in itertools.chain(
            ((row["subject"], row["name"]) for row in named),
            ((row.get("node"), row.get("node_name")) for row in self._rows),
            ((row.get("subject"), row.get("subject_name")) for row in self._rows),
        ):
            if name:
                self._names.setdefault(str(node), name)
        for row in self._rows:
            row["subject_name"] = self.name_of(row.get("subject"))
            if is_table:
                row["node_name"] = self.name_of(row["node"])

    def _with_layout(self, layout: Layout) -> EventLog:
        self._layout = layout
        return self

    def save(self, path: str | os.PathLike[str]) -> None:
        """Write the rows and the positions to a ``.csv``, ``.jsonl`` or ``.parquet`` file. Parquet
        needs pyarrow."""
        check_texts(EventLog.save, locals())
        write_table(Path(path).expanduser(), to_cells(self._rows, self._layout))

    @classmethod
    def load(cls, path: str | os.PathLike[str]) -> EventLog:
        """Read a file of :meth:`save` or of ``hustings events --json``. Raises ``ConfigError`` if
        it has no events, or a spreadsheet has changed one."""
        check_texts(EventLog.load, locals())
        rows, layout = from_cells(read_table(Path(path).expanduser()))
        return cls(rows)._with_layout(layout)

    def __setstate__(self, state: dict[str, Any]) -> None:
        # Rows in the pickles of earlier releases have no typed fields.
        vars(self).update(state, _rows=[with_fields(row) for row in state["_rows"]])

    def _part(self, rows: list[Row]) -> EventLog:
        """Some of these rows, which stay in order and are not copied."""
        part = EventLog((), self._names)
        part._rows, part._whole = rows, self._whole or self
        return part._with_layout(self._layout)

    def name_of(self, node: object) -> str:
        """The name of a node by its id; the id itself where no name is known, empty for none."""
        text = "" if node is None else str(node)
        return self._names.get(text, text) if text.strip("0") else ""

    @property
    def nodes(self) -> list[str]:
        """The names of all nodes that wrote rows, ``n2`` before ``n10``."""
        seen = {self.name_of(node) for node in {row.get("node") for row in self._rows}}
        return sorted(seen - {""}, key=natural_order)

    @cached_property
    def synthetic(self) -> frozenset[str]:
        """The names of the voters whose loads were given, not measured."""
        rows = (row for row in self._rows if row["cause"] == "synthetic")
        return frozenset(r["subject_name"] for r in rows if r["kind"] != "polled")

    def filter(
        self,
        *kinds: str,
        node: str | None = None,
        term: int | None = None,
        since_us: int | None = None,
        until_us: int | None = None,
    ) -> EventLog:
        """The rows of these kinds (all, if none is given), of a node (name or id), of a term, of a
        time."""
        check_texts(EventLog.filter, locals())
        for kind in kinds:
            if kind not in KINDS:
                near = did_you_mean(kind, KINDS)
                raise ConfigError(f"kind={kind!r}: no such kind{near}; they are {', '.join(KINDS)}")
        return self._part(
            [
                r
                for r in self._rows
                if (not kinds or r["kind"] in kinds)
                and (node is None or node in (r.get("node"), r.get("node_name")))
                and (term is None or r.get("term") == term)
                and (since_us is None or r["at_us"] >= since_us)
                and (until_us is None or r["at_us"] <= until_us)
            ]
        )

    # --- findings

    @cached_property
    def _faults(self) -> list[Fault]:
        return read_faults(self._rows, self.name_of)

    @cached_property
    def _all_faults(self) -> list[Fault]:
        # A part may lack the row that explains a loss.
        if self._whole is None:
            crashes = read_crashes(self._rows, self.name_of, self._faults)
        else:
            whole = self._whole._all_faults
            crashes = [x for x in whole if not x.is_injected and self._covers(x.at_us, x.at_us)]
        return sorted([*self._faults, *crashes], key=lambda fault: fault.at_us)

    @cached_property
    def _downtimes(self) -> dict[str, list[tuple[int, float]]]:
        if self._whole is not None:
            return self._whole._downtimes
        return read_downtimes(self._rows, self.name_of, self._all_faults)

    def _covers(self, since_us: int, until_us: int) -> bool:
        rows = self._rows
        return bool(rows) and rows[0]["at_us"] <= until_us and since_us <= rows[-1]["at_us"]

    @cached_property
    def _history(self) -> ElectionHistory:
        history = ElectionHistory()
        for rows in self._rows_by_cluster:
            ElectionReader(rows, self.name_of, self._faults).read_into(history)
        return history

    @cached_property
    def _rows_by_cluster(self) -> list[Sequence[Row]]:
        return split_by_cluster(self._rows)

    def elections(self) -> Listing[Election]:
        """Every change of leader, the first included, in order of term. If the nodes have founded a
        new cluster, its elections follow."""
        return Listing("elections", self._history.elections)

    def failovers(self) -> Listing[Failover]:
        """The unplanned changes of leader."""
        found = (e for e in self._history.elections if e.cause == "failover")
        return Listing("failovers", map(Failover.of, found))

    @property
    def is_electing(self) -> bool:
        """True if the rows end in an election that nobody has won yet."""
        return is_electing(self._rows, self._history)

    def handovers(self) -> Listing[Handover]:
        """Every attempt of a leader to yield, and what came of it."""
        return Listing("handovers", self._history.handovers)

    def reigns(self) -> Listing[LeadershipPeriod]:
        """From when until when each leader led."""
        return Listing("reigns", self._history.reigns)

    def faults(self) -> Listing[Fault]:
        """The injected faults and the losses that other nodes saw, each with its end."""
        return Listing("faults", self._all_faults)

    def gaps(self, *what: str) -> Listing[Gap]:
        """The times for which events are missing: of these kinds of ``Gap``, or of all."""
        check_texts(EventLog.gaps, locals())
        parts = (self._whole or self)._rows_by_cluster
        found = (gap for rows in parts for gap in find_gaps(rows, self.name_of))
        wanted = (gap for gap in found if not what or gap.what in what)
        return Listing("gaps", (x for x in wanted if self._covers(x.since_us, x.until_us)))

    @property
    def positions(self) -> dict[str, tuple[float, float]]:
        """Where each node stands, or stood before it was lost."""
        return dict(self._layout.positions)

    def scores(self) -> dict[str, ScoreHistory]:
        """The scores and ranks of every node, by name, as the leaders saw them.

        What a deposed leader wrote before it knew is left out. While a node is down its score is 0,
        also before the leader has noticed.
        """
        found: dict[str, ScoreHistory] = {}
        for row in (row for rows in self._rows_by_cluster for row in _current_scores(rows)):
            name = row["subject_name"]
            history = found.get(name)
            if history is None:
                history = found[name] = ScoreHistory(name, synthetic=name in self.synthetic)
            history.at_us.append(int(row["at_us"]))
            history.scores.append(float(row["score"]))
            history.ranks.append(int(row["rank"]))
        for name, history in found.items():
            for span in self._downtimes.get(name, ()):
                first, last = (bisect_left(history.at_us, at_us) for at_us in span)
                history.scores[first:last] = [0.0] * (last - first)
        return {name: found[name] for name in sorted(found, key=natural_order)}

    def steadiness(self) -> LeadershipStats:
        """How often leadership moved, and how long it was missing."""
        return self.summary().steadiness

    def reaction_s(self, at_us: int) -> float | None:
        """Seconds from a moment until leadership next moved to another node; ``None`` if it never
        did."""
        moves = (e for e in self._history.elections if e.previous not in (None, e.leader))
        return next(((e.at_us - at_us) / 1e6 for e in moves if e.at_us >= at_us), None)

    def summary(self) -> Summary:
        """The history in a few figures."""
        return summarise(self._rows, self.nodes, self._history, self._all_faults)

    def steals(self) -> Listing[Steal]:
        """The tasks that idle nodes took over."""
        return Listing(
            "steals",
            (
                Steal(
                    task_id=str(r["task_id"]),
                    victim=self.name_of(r["name"]),
                    thief=r["subject_name"],
                    at_us=int(r["at_us"]),
                )
                for r in self._rows
                if r["kind"] == "stolen"
            ),
        )

    def replay(self, term: int | None = None) -> Replay:
        """A page that plays the elections in slow motion, with a sentence for each step; in a
        notebook it shows itself, and ``.save("election.html")`` writes it.

        It opens with the election of ``term``; without one, with the first after the founding. The
        messages are worked out from what the nodes wrote down; a simulated ``Run`` knows them all.

        Raises:
            ConfigError: The replay has no election of that term, with or without a winner.
            ValueError: There was no election.
        """
        from ..replay import replay

        return replay(self, term)

    # --- rows

    def to_dicts(self) -> list[Row]:
        """The rows as dictionaries of your own."""
        return [dict(row) for row in self._rows]

    def to_pandas(self) -> pandas.DataFrame:
        """The rows as a frame of pandas, with a ``time`` column (UTC). Raises ``HustingsError``
        where pandas is missing."""
        return pandas_frame(self._rows, ROW_TYPES)

    def to_polars(self) -> polars.DataFrame:
        """The rows as a frame of polars, with the columns of :meth:`to_pandas`. Raises
        ``HustingsError`` where polars is missing."""
        return polars_frame(self._rows, ROW_TYPES)

    def to_arrow(self) -> pyarrow.Table:
        """The rows as a table of Arrow, with the columns of :meth:`to_pandas`. Raises
        ``HustingsError`` where pyarrow is missing."""
        return arrow_table(self._rows, ROW_TYPES)

    @overload
    def __getitem__(self, index: int) -> Row: ...
    @overload
    def __getitem__(self, index: slice) -> EventLog: ...
    def __getitem__(self, index: int | slice) -> Row | EventLog:
        if isinstance(index, slice):
            rows = self._rows[index]
            return self._part(rows if index.step is None or index.step > 0 else rows[::-1])
        return dict(self._rows[index])

    def __len__(self) -> int:
        return len(self._rows)

    def __iter__(self) -> Iterator[Row]:
        return (dict(row) for row in self._rows)

    def __repr__(self) -> str:
        elections = self.elections()
        last = f", last: {elections[-1]!r}" if elections else ""
        return f"EventLog({len(self)} rows, {len(elections)} elections{last})"

    def _repr_html_(self) -> str:
        return self.summary()._repr_html_() + self.elections()._repr_html_()
