"""Nodes where they stand: who may be given work, who may steal from whom, and who did."""

from __future__ import annotations

import itertools
import math
from collections import Counter
from collections.abc import Iterable, Mapping, Sequence
from typing import TYPE_CHECKING, Any

from ..history.events import EventLog
from ..history.gaps import Gap
from ..history.ordering import natural_order
from . import fitting, style
from .gaps import mark_gaps
from .story import as_group, log_of, refuse_sweep
from .troubles import DOWN

if TYPE_CHECKING:
    from matplotlib.axes import Axes
    from matplotlib.patches import Circle

Place = tuple[float, float]

MAX_NODES = 512
"""Nodes drawn; more would be unreadable."""
MAX_ARROWS = 160
"""Pairs of victim and thief drawn, the busiest first."""
MAX_TASKS = 100_000
"""Tasks of a live cluster that are counted."""
BALANCE = 0.74
"""Diameter of a node between arrows, as a part of what there is room for."""
FILL = "#F8CFAE"
"""Light enough for the dark names on it."""
GAINED = "#4DC9A0"
"""Fill of the node that stole most. Its name must stay readable."""
MAX_NODE_POINTS = 44.0
NAMES = 80
"""Up to so many nodes are named."""
_CROSS: style.Look = {"marker": "X", "markersize": 8, "color": style.RED, "linestyle": ""}


def map(obj: Any, ax: Axes | None = None) -> Axes:
    """Nodes where they stand; the area of a node grows with the tasks that it ran, the
    leader has a ring, and circles show how far it assigns and thieves steal.

    Args:
        obj: a simulated run, a cluster, nodes, or their events.
        ax: where to draw; without it, a figure of its own.

    Raises:
        TypeError: ``obj`` has no positions.
        ValueError: there is no node, or there are too many.
    """
    log = _log(obj := as_group(obj))
    places = _places(obj, log)
    is_true_to_scale = places == log.positions
    circles = _circles(log, places) if is_true_to_scale else []
    ax = _axes(ax, places, circles)
    work = _work(obj)
    leader = _leader(log)
    tasks, nodes = sum(work.values()), style.count(len(places), "node")
    ran = f", and what they ran: {style.count(tasks, 'task')} on" if tasks else ":"
    style.title(ax, f"Where nodes stand{ran} {nodes}")
    # First the texts, since the size of the nodes depends on the room that they leave.
    style.legend_below(ax, [*circles, *_down_entry(places, log)], below=6)
    _draw_nodes(ax, places, work, leader)
    _mark_down(ax, places, log)
    return ax


def steals(obj: Any, ax: Axes | None = None) -> Axes:
    """Who stole from whom: an arrow from each victim to each thief, the thicker the more tasks
    moved; a node is the bluer the more it lost, and a square, the greener, the more it gained.

    Args:
        obj: a simulated run, a cluster, nodes, or their events.
        ax: where to draw; without it, a figure of its own.

    Raises:
        TypeError: ``obj`` has no positions.
        ValueError: there is no node, or there are too many.
    """
    refuse_sweep(obj)
    log = _log(obj := as_group(obj))
    places = _places(obj, log)
    ax = _axes(ax, places)
    moved = Counter(
        (x.victim, x.thief) for x in log.steals() if {x.victim, x.thief} <= places.keys()
    )
    most = max(moved.values(), default=1)
    drawn = sorted(moved.items(), key=lambda item: (-item[1], item[0]))[:MAX_ARROWS]
    balance: Counter[str] = Counter()
    for (victim, thief), count in moved.items():
        balance[victim] -= count
        balance[thief] += count
    left = f", the busiest {len(drawn)} of {len(moved)} pairs" if len(moved) > len(drawn) else ""
    total = sum(moved.values())
    gaps, missing = log.gaps(), log._layout.missing_steals
    if missing and not gaps and len(log.reigns()) > 1:
        gaps.append(Gap("tasks", 0, 0, "the last ones of a leader have not arrived"))
    if gaps and missing:
        left += f", and {missing} whose events are missing"
    style.title(ax, f"Who stole from whom: {total} steals between {len(moved)} pairs{left}")
    mark_gaps(ax, gaps if missing else ())
    _balance_legend(ax, _down_entry(places, log))
    radius = BALANCE * _node_points(ax, places) / 2
    for (victim, thief), count in reversed(drawn):
        _draw_arrow(ax, places[victim], places[thief], count / most, radius)
    _draw_balance(ax, places, balance, _leader(log))
    _mark_down(ax, places, log)
    return ax


def _places(obj: Any, log: EventLog) -> dict[str, Place]:
    found = log.positions or getattr(obj, "positions", None)
    if not isinstance(found, Mapping):
        raise TypeError(
            f"{type(obj).__name__}: give a simulated run, a cluster, or nodes; or their events, "
            "which keep the positions in the files of save()"
        )
    if not found:
        why = "; only save() keeps their positions, in the first row" if len(log) else ""
        raise ValueError(f"there are no nodes: nothing to draw{why}")
    if len(found) > MAX_NODES:
        raise ValueError(f"{len(found)} nodes: at most {MAX_NODES} can be drawn")
    places = {name: found[name] for name in sorted(found, key=natural_order)}
    return places if len(set(places.values())) > 1 else _in_a_ring(places)


def _in_a_ring(places: Iterable[str]) -> dict[str, Place]:
    """Nodes that all stand at one place are drawn around it."""
    names = list(places)
    turn = 2 * math.pi / len(names)
    radius = 0.0 if len(names) == 1 else 0.5 / math.sin(min(turn, math.pi) / 2)
    return {
        name: (radius * math.sin(i * turn), radius * math.cos(i * turn))
        for i, name in enumerate(names)
    }


def _spacing(places: Mapping[str, Place]) -> float:
    """The least distance between two nodes."""
    pairs = itertools.combinations(set(places.values()), 2)
    return min((math.dist(a, b) for a, b in pairs), default=1.0)


def _axes(ax: Axes | None, places: Mapping[str, Place], circles: Sequence[Circle] = ()) -> Axes:
    """Return bare axes that have room for the nodes and for circles of about their extent."""
    gap = _spacing(places)
    extent = max(max(values) - min(values) for values in zip(*places.values(), strict=True))
    around: list[tuple[Any, float]] = [(place, gap) for place in places.values()]
    around += [(x.center, 1.05 * x.radius) for x in circles if x.radius <= 1.5 * extent]
    (left, right), (low, top) = (
        (min(at[i] - room for at, room in around), max(at[i] + room for at, room in around))
        for i in range(2)
    )
    if ax is None:
        shape = (top - low) / (right - left)
        height = min(7.0, max(2.6, style.WIDTH * shape))
        ax = style.new_axes(height + 1.1, min(style.WIDTH, max(6.5, height / shape)))
    ax.figure.set_facecolor("white")
    # The limits adapt to the axes, so that these keep their place under the title.
    ax.set(facecolor="white", aspect="equal", adjustable="datalim", xticks=[], yticks=[])
    ax.update_datalim([(left, low), (right, top)])
    ax.margins(0)
    ax.spines[:].set_visible(False)
    for circle in circles:
        ax.add_artist(circle)
    return ax


def _log(obj: Any) -> EventLog:
    try:
        return log_of(obj)
    except TypeError:
        return EventLog(())


def _down(log: EventLog) -> set[str]:
    return {x.node for x in log.faults() if x.what in DOWN and x.until_us is None}


def _leader(log: EventLog) -> str | None:
    names = [x.leader for x in log.reigns()] or [x["node_name"] for x in log.filter("loaded")[-1:]]
    return names[-1] if names and names[-1] not in _down(log) else None


def _down_entry(places: Mapping[str, Place], log: EventLog) -> list[Any]:
    return [style.line("down", **_CROSS)] if _down(log) & places.keys() else []


def _mark_down(ax: Axes, places: Mapping[str, Place], log: EventLog) -> None:
    """Draw a cross below each node that is down at the end."""
    from matplotlib.transforms import ScaledTranslation

    if not (down := [places[name] for name in sorted(_down(log) & places.keys())]):
        return
    below = ScaledTranslation(
        0, -(_node_points(ax, places) / 2 + 4) / 72, ax.figure.dpi_scale_trans
    )
    xs, ys = zip(*down, strict=True)
    ax.plot(xs, ys, transform=ax.transData + below, zorder=7, **_CROSS)


def _work(obj: Any) -> Counter[str]:
    rows = getattr(obj, "task_rows", None)
    if rows:
        return Counter(str(row["node"]) for row in rows if row["kind"] == "ended")
    tasks = obj.tasks(limit=MAX_TASKS) if callable(getattr(obj, "tasks", None)) else ()
    done = [task for task in tasks if task["finished_at"] and task["node"]]
    # The state has no name for a node that has left.
    name_of = obj.events.name_of if done else str
    return Counter(task["node_name"] or name_of(task["node"]) for task in done)


def _circles(log: EventLog, places: Mapping[str, Place]) -> list[Circle]:
    from matplotlib.patches import Circle

    (assign, steal), leader = log._layout.reach, _leader(log)
    handles = []
    if leader is not None and leader in places and math.isfinite(assign):
        ring = Circle(places[leader], assign, fill=True, color=style.SIDES[1], zorder=0)
        ring.set_label(f"the leader assigns as far as {assign:g}")
        handles.append(ring)
    if math.isfinite(steal):
        alive = sorted(places.keys() - _down(log) or places)
        middle = min(alive, key=lambda x: sum(math.dist(places[x], at) for at in places.values()))
        ring = Circle(places[middle], steal, fill=False, color=style.ORANGE, linestyle="--")
        ring.set_label(style.literal(f"{middle} steals as far as {steal:g}"))
        handles.append(ring)
    return handles


def _draw_nodes(
    ax: Axes, places: Mapping[str, Place], work: Counter[str], leader: str | None
) -> None:
    most = max(work.values(), default=0) or 1
    points = _node_points(ax, places)
    sizes = [points**2 * (0.3 + 0.7 * work[name] / most if work else 0.8) for name in places]
    xs, ys = zip(*places.values(), strict=True)
    ax.scatter(xs, ys, s=sizes, color=FILL, edgecolor=style.COLOURS[4], linewidth=0.8, zorder=3)
    _ring_and_names(
        ax, places, leader, [f"{name}\n{work[name]}" if work else name for name in places]
    )


def _draw_balance(
    ax: Axes, places: Mapping[str, Place], balance: Counter[str], leader: str | None
) -> None:
    from matplotlib.colors import LinearSegmentedColormap

    most = max((abs(count) for count in balance.values()), default=0) or 1
    shades = LinearSegmentedColormap.from_list("balance", [style.COLOURS[5], "#E9E9E9", GAINED])
    size = (BALANCE * _node_points(ax, places)) ** 2
    look: style.Look = {"edgecolor": style.SOFT, "linewidth": 0.7, "zorder": 4}
    for marker, area, has_gained in (("o", size, False), ("s", 0.8 * size, True)):
        if names := [name for name in places if (balance[name] > 0) == has_gained]:
            xs, ys = zip(*(places[name] for name in names), strict=True)
            fills = [shades(0.5 + balance[name] / most / 2) for name in names]
            ax.scatter(xs, ys, s=area, c=fills, marker=marker, **look)
    words = [f"{name}\n{balance[name]:+d}" if balance[name] else name for name in places]
    _ring_and_names(ax, places, leader, words, zorder=6)


def _balance_legend(ax: Axes, more: list[Any]) -> None:
    dot: style.Look = {"linestyle": "", "markersize": fitting.small_size(ax)}
    handles = [
        style.line("gave more than it took", color=style.COLOURS[5], marker="o", **dot),
        style.line("took more than it gave", color=GAINED, marker="s", **dot),
        style.line("from victim to thief", color=style.PURPLE, linewidth=3),
    ]
    style.legend_below(ax, handles + more, below=6)


def _ring_and_names(
    ax: Axes,
    places: Mapping[str, Place],
    leader: str | None,
    words: list[str],
    zorder: float = 5,
) -> None:
    points = _node_points(ax, places)
    if leader is not None and leader in places:
        x, y = places[leader]
        ax.scatter(
            [x],
            [y],
            s=(1.08 * points) ** 2,
            facecolor="none",
            edgecolor=style.RED,
            linewidth=1.8,
            zorder=zorder,
        )
        ax.annotate(
            "leads",
            (x, y),
            (0, 0.62 * points),
            textcoords="offset points",
            ha="center",
            fontsize=fitting.small_size(ax),
            color=style.RED,
            zorder=zorder,
        )
    size = max(5.0, min(fitting.small_size(ax), points / 3.4))
    if points < 3 * size:
        words = list(places)  # without their numbers
    # A name may be wider than its node, but must not reach the next one.
    longest = max(style.text_points(name, size) for name in places)
    if len(places) > NAMES or (points < MAX_NODE_POINTS and longest > 1.3 * points):
        return
    for (x, y), word in zip(places.values(), words, strict=True):
        look: style.Look = {"fontsize": size, "color": style.INK, "zorder": zorder}
        ax.text(x, y, style.literal(word), ha="center", va="center", **look)


def _node_points(ax: Axes, places: Mapping[str, Place]) -> float:
    """The diameter of a node that leaves room between neighbours, in points."""
    gap, (wide, high) = _spacing(places), ax.dataLim.size
    box = ax.get_position(original=True).transformed(ax.figure.transSubfigure)
    per_unit = min(float(box.width) / wide, float(box.height) / high) / float(ax.figure.dpi) * 72
    return float(min(MAX_NODE_POINTS, 0.72 * gap * per_unit))


def _draw_arrow(ax: Axes, victim: Place, thief: Place, share: float, radius: float) -> None:
    from matplotlib.patches import FancyArrowPatch

    scale = 0.7 if fitting.is_narrow(ax) else 1.0
    arrow = FancyArrowPatch(
        victim,
        thief,
        connectionstyle="arc3,rad=0.28",
        arrowstyle="-|>",
        mutation_scale=scale * (7 + 7 * share),
        shrinkA=radius,
        shrinkB=radius + 1.0,
        linewidth=0.5 + 3.5 * share * scale**2,
        color=style.PURPLE,
        alpha=0.25 + 0.55 * share,
        zorder=2,
    )
    ax.add_artist(arrow)
