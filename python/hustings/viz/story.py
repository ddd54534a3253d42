"""Reads a history as a story: who lived, led, was broken, suspected and stood for election, and
when; what the pictures are drawn from."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any

from ..history.elections import Election
from ..history.events import EventLog
from ..history.faults import Fault
from ..history.ordering import natural_order
from ..node import Node
from ..node.group import NodeGroup

MAX_LANES = 64
"""Nodes drawn; more would be unreadable."""
_PART = ("suspected", "polled", "campaigned", "voted", "became_leader", "stepped_down", "followed")


@dataclass
class Lane:
    """One node's life, in seconds since the start of the picture."""

    name: str
    y: int
    led: list[tuple[float, float, int]] = field(default_factory=list)
    """Begin, end and term of each reign."""
    believed: list[tuple[float, float]] = field(default_factory=list)
    """From when until when it believed that it led, and did not."""
    marks: dict[str, list[float]] = field(default_factory=lambda: defaultdict(list))
    """Moments by what happened: ``suspected``, ``misjudged``, ``polled``, ``campaigned``,
    ``voted``."""
    scores: list[tuple[float, float]] = field(default_factory=list)
    """Moments and scores; 0 while the node is down, or the leader has not heard of it."""


@dataclass
class Story:
    """A history and the lanes of its nodes."""

    log: EventLog
    start_us: int
    end: float
    lanes: dict[str, Lane]
    nodes: int
    """All nodes; those without a lane had no part in what is drawn."""
    faults: list[Fault]

    def at(self, us: float) -> float:
        """Seconds since the start."""
        return (us - self.start_us) / 1e6

    def span(self, fault: Fault) -> tuple[float, float]:
        """Begin and end of a fault, within the picture."""
        until = self.end if fault.until_us is None else self.at(fault.until_us)
        return max(0.0, self.at(fault.at_us)), min(until, self.end)

    def faults_of(self, *words: str) -> list[Fault]:
        """The faults of these kinds."""
        return [fault for fault in self.faults if fault.what in words]


def refuse_sweep(obj: Any) -> None:
    """Raise ``TypeError`` for a sweep or one of its runs, which keep no events."""
    if hasattr(obj, "by_setting") or (hasattr(obj, "rerun") and not getattr(obj, "events", None)):
        raise TypeError(f"this {type(obj).__name__} has no events: give row.rerun() for one run")


def log_of(obj: Any) -> EventLog:
    """The events of a cluster, of nodes or a simulated run, of rows, of a data frame of them."""
    if isinstance(obj, EventLog):
        return obj
    refuse_sweep(obj)
    events = getattr(obj, "events", None)
    if isinstance(events, EventLog):
        return events
    if hasattr(obj, "columns"):
        return EventLog(obj)
    if isinstance(obj, Iterable) and not isinstance(obj, (str, bytes, Mapping)):
        rows = list(obj)
        if rows and all(isinstance(node, Node) for node in rows):
            return NodeGroup(rows).events
        if all(isinstance(row, Mapping) and "kind" in row for row in rows):
            return EventLog(rows)
    raise TypeError(f"{obj!r} ({type(obj).__name__}): give a cluster, nodes, their events, or rows")


def as_group(obj: Any) -> Any:
    """Return a list of nodes as a group, which has their events and members; else ``obj``."""
    is_list = isinstance(obj, (list, tuple)) and obj and all(isinstance(x, Node) for x in obj)
    return NodeGroup(obj) if is_list else obj


def nonempty_log_of(obj: Any) -> EventLog:
    """Like ``log_of``. Raises ``ValueError`` if there are no events."""
    if not (log := log_of(obj)):
        raise ValueError("there are no events yet: nothing to draw")
    return log


def tell_story(obj: Any) -> Story:
    """Raises ``ValueError`` where there is nothing to draw, or too much."""
    log = nonempty_log_of(obj)
    # A leader may have died before anybody read what it wrote.
    known = {*log.nodes, *(reign.leader for reign in log.reigns())}
    known |= {fault.node for fault in log.faults() if not fault.is_injected}
    names = sorted(_find_part(log) & known or known, key=natural_order)
    if len(names) > MAX_LANES:
        raise ValueError(
            f"{len(names)} nodes: at most {MAX_LANES} can be drawn; filter the events by node"
        )
    start, end_us = log[0]["at_us"], log[-1]["at_us"]
    story = story_of_faults(log, names, start, max((end_us - start) / 1e6, 1e-3))
    story.nodes = len(known)
    _collect_marks(story)
    _collect_reigns(story)
    unknown = [(gap.since_us, 0.0) for gap in log.gaps("leader")]
    for name, history in log.scores().items():
        if name in story.lanes:
            recorded = zip(history.at_us, history.scores, strict=True)
            lost = [(us, 0.0) for us, _ in log._downtimes.get(name, ()) if start <= us <= end_us]
            points = sorted([*recorded, *unknown, *lost], key=lambda point: point[0])
            story.lanes[name].scores = [(story.at(us), score) for us, score in points]
    return story


def story_of_faults(log: EventLog, names: Sequence[str], start_us: int, end: float) -> Story:
    """Return a story that has only lanes, from the top down, and the faults within its time."""
    lanes = {name: Lane(name, len(names) - 1 - i) for i, name in enumerate(names)}
    story = Story(log, start_us, end, lanes, len(names), [])
    story.faults = [x for x in log.faults() if story.span(x)[0] <= story.span(x)[1] + 1e-6]
    return story


def _find_part(log: EventLog) -> set[str]:
    """Who led, voted or suspected, was ranked, or was broken on purpose."""
    part = {log.name_of(row["node"]) for row in log.filter(*_PART)}
    part |= {row["subject_name"] for row in log.filter("scored")}
    part |= {reign.leader for reign in log.reigns()}
    return part | {name for fault in log.faults() for name in (fault.node, fault.listener)}


def _collect_marks(story: Story) -> None:
    open_suspicions: dict[str, float] = {}
    for row in story.log:
        kind, at = row["kind"], story.at(row["at_us"])
        name = story.log.name_of(row["node"])
        if kind == "suspected":
            open_suspicions[name] = at
            story.lanes[name].marks[kind].append(at)
        elif kind == "false_suspicion" and name in open_suspicions:
            del open_suspicions[name]
            if not story.log._history.is_wrong(row):
                continue
            # Its own last suspicion, so it stands at the end.
            since = story.lanes[name].marks["suspected"].pop()
            story.lanes[name].marks["misjudged"].append(since)
        elif kind in ("polled", "campaigned", "voted"):
            story.lanes[name].marks[kind].append(at)


def _collect_reigns(story: Story) -> None:
    reigns = [r for r in story.log.reigns() if r.leader in story.lanes]
    for reign in reigns:
        until = story.end if reign.until_us is None else story.at(reign.until_us)
        lane = story.lanes[reign.leader]
        lane.led.append((story.at(reign.since_us), until, reign.term))
        if reign.believed_until_us is not None:
            lane.believed.append((until, story.at(reign.believed_until_us)))


def change_to_enlarge(story: Story) -> Election | None:
    """The change of leader worth a closer look: the last failover after a kill, else the last
    failover, else the last handover."""
    found = [e for e in story.log.elections() if e.duration_s is not None]
    killed = {fault.node for fault in story.faults_of("killed", "crashed")}
    failovers = [e for e in found if e.cause == "failover"]
    after_kill = [e for e in failovers if e.previous in killed]
    return next(reversed(after_kill or failovers or found), None)
