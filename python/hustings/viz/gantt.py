"""Which node ran what, and when: a bar for each attempt."""

from __future__ import annotations

import heapq
import itertools
from collections import defaultdict
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, replace
from typing import TYPE_CHECKING, Any

from ..history.attempts import task_rows
from ..history.events import EventLog
from ..history.ordering import natural_order
from . import fitting, style
from .gaps import mark_gaps
from .story import as_group, refuse_sweep, story_of_faults
from .troubles import Troubles

if TYPE_CHECKING:
    from matplotlib.axes import Axes

MAX_LANES = 128
"""Nodes drawn; more would be unreadable."""
LANE = 0.26
"""Inches of one node, and at least as many of the whole."""
SHORT, LONG = "#9CC3E0", "#0B3C5D"
"""Colours of the shortest and the longest attempt."""
IDLE = "#F4F4F4"
SAME_TIME_S = 1e-5
"""Attempts that overlap by less follow each other."""
MARKED: dict[str, style.Look] = {
    "stolen": {"facecolor": "#FFD9A0", "edgecolor": "#A85400", "hatch": "////"},
    "ran before": {"facecolor": "#FBE3DC", "edgecolor": style.RED, "hatch": "xxxx"},
}
"""Dark lines on a light ground, which remain in black and white."""


def tasks(obj: Any, ax: Axes | None = None) -> Axes:
    """A bar for each attempt on the line of the node that ran it, the darker the longer it took;
    orange stripes mark tasks that were stolen, red crosses those that ran before. Faults and the
    ends of failed attempts are marked. Attempts that run at the same time divide their line.

    Args:
        obj: a cluster, nodes, a simulated run, or rows of a history of tasks: mappings with
            ``at_us``, ``kind`` (``"started"``, ``"ended"``), ``task``, ``node`` and ``token``. On a
            live cluster a bar begins when its node had the task and a free slot, and its runner had
            imported the function.
        ax: where to draw; without it, a figure of its own.

    Raises:
        TypeError: ``obj`` is neither.
        ValueError: nothing began, or there are too many nodes.
    """
    rows = _rows_of(obj := as_group(obj))
    log = _log(obj)
    attempts = _attempts_in(rows, log)
    names = sorted(_known(obj) | {attempt.node for attempt in attempts}, key=natural_order)
    if len(names) > MAX_LANES:
        raise ValueError(f"{len(names)} nodes: at most {MAX_LANES} can be drawn; choose some rows")
    stolen = {steal.task_id for steal in log.steals()}
    end = max(attempt.until_s for attempt in attempts)
    begin = min(attempt.since_s for attempt in attempts)
    if ax is None:
        ax = style.new_axes(max(2.4, 1.2 + LANE * len(names) * (0.55 if len(names) > 24 else 1.0)))
    style.plain(ax)
    time = style.TimeAxis(max(end - begin, 1e-6))
    lanes = {name: len(names) - 1 - i for i, name in enumerate(names)}
    for lane in lanes.values():
        ax.barh(lane, time.end, height=0.8, color=IDLE, zorder=0)
    _draw(ax, time, attempts, lanes, begin, stolen)
    time.dress(ax, since="the first task")
    every = 1 + (len(names) - 1) // 32
    shown = [name for i, name in enumerate(names) if i % every == 0]
    ax.set_yticks([lanes[name] for name in shown], [style.literal(name) for name in shown])
    ax.set_ylim(-0.7, len(names) - 0.3)
    ax.grid(axis="y", visible=False)
    busy = sum(attempt.until_s - attempt.since_s for attempt in attempts)
    share = busy / (len(names) * max(end - begin, 1e-9))
    last = (
        f"{style.count(len(attempts), 'attempt')} in {end - begin:.3g} s; "
        f"{share:.2f} of them at once per node on average"
    )
    style.title(ax, f"Who ran what: {last}")
    start_us = min(int(row["at_us"]) for row in rows) + round(begin * 1e6)
    story = story_of_faults(log, names, start_us, end - begin)
    faults = (
        Troubles(story, ax, time.x, fitting.points_wide(ax), 20.0).draw() if story.faults else []
    )
    if failed := [row for row in rows if row["kind"] == "ended" and row.get("failed")]:
        xs = [time.x(story.at(row["at_us"])) for row in failed]
        look: style.Look = {"color": "white", "markeredgecolor": style.RED, "zorder": 4}
        faults += ax.plot(xs, [lanes[row["node"]] for row in failed], "<", label="failed", **look)
    if log._layout.missing_steals:
        mark_gaps(ax, log.gaps())
    _legend(ax, attempts, stolen, faults)
    return ax


def _known(obj: Any) -> set[str]:
    """All nodes of a run, also those that never ran anything."""
    if hasattr(obj, "members"):
        return {member.name for member in obj.members()}
    return set(getattr(obj, "positions", None) or ())


def _log(obj: Any) -> EventLog:
    events = getattr(obj, "events", None)
    return events if isinstance(events, EventLog) else EventLog(())


def _draw(
    ax: Axes,
    time: style.TimeAxis,
    attempts: list[Attempt],
    lanes: dict[str, int],
    begin: float,
    stolen: set[str],
) -> None:
    from matplotlib.colors import LinearSegmentedColormap, to_hex

    shades = LinearSegmentedColormap.from_list("durations", [SHORT, LONG])
    longest = max(attempt.until_s - attempt.since_s for attempt in attempts) or 1.0
    room = fitting.points_wide(ax) / max(len(attempts) / max(len(lanes), 1), 1.0)
    rows = _rows_in_lanes(attempts, lanes)
    for (extent, found), mark in itertools.product(rows.items(), ("", *MARKED)):
        if spans := [(x.since_s, x.until_s - x.since_s) for x in found if _mark(x, stolen) == mark]:
            look: style.Look = MARKED.get(mark) or {
                "facecolor": [to_hex(shades((length / longest) ** 0.5)) for _, length in spans],
                "edgecolor": "white",
            }
            ax.broken_barh(
                [(time.x(since - begin), time.x(length)) for since, length in spans],
                extent,
                linewidth=0.6 if mark else min(0.4, room / 4, 4 * extent[1]),
                zorder=3 if mark else 2,
                **look,
            )


def _rows_in_lanes(
    attempts: list[Attempt], lanes: dict[str, int]
) -> dict[tuple[float, float], list[Attempt]]:
    """Divide each lane so that no attempt covers another. The keys are bottom and height."""
    rows: dict[str, list[list[Attempt]]] = defaultdict(list)
    free_at: dict[str, list[tuple[float, int]]] = defaultdict(list)
    for attempt in sorted(attempts, key=lambda x: x.since_s):
        own, heap = rows[attempt.node], free_at[attempt.node]
        if heap and heap[0][0] <= attempt.since_s + SAME_TIME_S:
            _, row = heapq.heappop(heap)
        else:
            row = len(own)
            own.append([])
        own[row].append(attempt)
        heapq.heappush(heap, (attempt.until_s, row))
    return {
        (lanes[node] + 0.4 - 0.8 * (row + 1) / len(own), 0.8 / len(own)): found
        for node, own in rows.items()
        for row, found in enumerate(own)
    }


def _mark(attempt: Attempt, stolen: set[str]) -> str:
    if attempt.again:
        return "ran before"
    return "stolen" if attempt.task in stolen else ""


def _legend(ax: Axes, attempts: list[Attempt], stolen: set[str], faults: list[Any]) -> None:
    handles = [
        style.patch("short attempt", facecolor=SHORT),
        style.patch("long attempt", facecolor=LONG),
    ]
    marks = {_mark(attempt, stolen) for attempt in attempts}
    handles += [style.patch(mark, **look) for mark, look in MARKED.items() if mark in marks]
    style.legend_below(ax, handles + faults)


# --- the attempts in a history --------------------------------------------------------------------


@dataclass(frozen=True)
class Attempt:
    """One attempt of a task on one node."""

    task: str
    node: str
    since_s: float
    """When it began, in seconds since the first row."""
    until_s: float
    """When it ended. If it never did: when its node was lost, or else the last row."""
    ended: bool
    again: bool
    """The task had begun before, elsewhere or here."""


def _attempts_in(rows: Sequence[Mapping[str, Any]], log: EventLog) -> list[Attempt]:
    """Return the attempts in the rows of a history of tasks, in order of their begin."""
    if not rows:
        raise ValueError("no task began: nothing to draw")
    first = min(int(row["at_us"]) for row in rows)
    last = max(int(row["at_us"]) for row in rows)
    began: dict[tuple[str, str, int], int] = {}
    found: list[Attempt] = []

    def add(key: tuple[str, str, int], since: int, until: int, ended: bool) -> None:
        task, node, _ = key
        at, to = (since - first) / 1e6, (until - first) / 1e6
        found.append(Attempt(task, node, at, to, ended, again=False))

    for row in sorted(rows, key=lambda row: int(row["at_us"])):
        key = (str(row["task"]), str(row["node"]), int(row.get("token") or 0))
        if row["kind"] == "started":
            began[key] = int(row["at_us"])
        elif key in began:
            add(key, began.pop(key), int(row["at_us"]), True)
    losses = _losses(log) if began else {}
    for key, since in began.items():
        add(key, since, next((at for at in losses.get(key[1], ()) if at >= since), last), False)
    found.sort(key=lambda attempt: attempt.since_s)
    earliest = {attempt.task: attempt for attempt in reversed(found)}
    return [x if x is earliest[x.task] else replace(x, again=True) for x in found]


def _losses(log: EventLog) -> dict[str, list[int]]:
    """Return the times at which each node was killed or given up, in order."""
    found: dict[str, list[int]] = {}
    for row in log.filter("member_lost", "fault"):
        if row["kind"] == "member_lost" or (row["kind"], row["cause"]) == ("fault", "killed"):
            found.setdefault(row["subject_name"], []).append(int(row["at_us"]))
    return found


def _rows_of(obj: Any) -> Sequence[Mapping[str, Any]]:
    refuse_sweep(obj)
    if isinstance(obj, EventLog):
        raise TypeError(
            "events have no attempts of tasks: give the cluster, nodes or simulated run"
        )
    is_live = hasattr(obj, "history") or hasattr(obj, "_kept_tasks")
    rows = task_rows(obj) if is_live else getattr(obj, "task_rows", obj)
    wrong = TypeError(
        f"{type(obj).__name__}: give a Cluster, a simulated run, or rows of a history of tasks "
        "(at_us, kind, task, node, token)"
    )
    if isinstance(rows, (str, bytes, Mapping)) or not isinstance(rows, Iterable):
        raise wrong
    kept = []
    for row in rows:
        if not isinstance(row, Mapping) or not {"at_us", "kind", "task"} <= row.keys():
            raise wrong
        if row["kind"] in ("started", "ended") and row.get("node"):
            kept.append(row)
    return kept
