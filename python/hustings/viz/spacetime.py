"""The space-time diagram: a lane for each node, time downwards, and an arrow for each message."""

from __future__ import annotations

import math
from collections.abc import Iterable, Iterator, Sequence
from typing import TYPE_CHECKING, Any

from .._base.numbers import number
from ..errors import ConfigError, did_you_mean
from ..history.events import EventLog, Steal
from ..replay import Replay
from ..simulation import Run
from ..simulation.recorded import CALLS, Message
from . import style, windows
from .exchange import STEAL, Exchange, collect, inferred_messages, us, with_silences
from .rows import Label, Moment, Rows
from .story import nonempty_log_of
from .windows import Window

if TYPE_CHECKING:
    from matplotlib.axes import Axes

USUAL_CALLS = ("Poll", "RequestVote", "Heartbeat", "TransferLeader", "WorkRequest", "AssignTask")
COLUMN, WIDTH, MAX_HEIGHT = 3.4, 5.0, 10.0
"""Inches of a diagram on its own. Its texts fit into a column, so that it may be narrowed."""
LOST_AFTER = 0.6
"""The share of the last gap between two lanes that a message crosses if it does not arrive."""

_LINES: dict[str, style.Look] = {
    "Poll": {"color": style.COLOURS[0], "linestyle": (0, (4, 1.5))},
    "RequestVote": {"color": style.INK, "linestyle": "-"},
    "Heartbeat": {"color": style.COLOURS[2], "linestyle": (0, (1, 1.5))},
    "WorkRequest": {"color": style.COLOURS[4], "linestyle": (0, (5, 1.5, 1, 1.5))},
    "AssignTask": {"color": style.PURPLE, "linestyle": (0, (9, 1.5))},
    "Append": {"color": "#A5A9AE", "linestyle": "-"},
    STEAL: {"color": style.COLOURS[4], "linestyle": "-", "linewidth": 2.2},
}
_OTHER_LINE: style.Look = {"color": style.SOFT, "linestyle": (0, (4, 1, 1, 1, 1, 1))}
_LANES: dict[str, style.Look] = {
    "follower": {"color": style.FAINT, "linewidth": 1.2},
    "candidate": {"color": "#B4B8BD", "linewidth": 4.5},
    "leader": {"color": style.INK, "linewidth": 4.5},
    "frozen": {"color": "#5AA9D6", "linewidth": 4.5, "linestyle": (0, (0.3, 0.4))},
    "unreachable": {"color": "#5AA9D6", "linewidth": 4.5, "linestyle": (0, (0.3, 0.4))},
    "dead": {"color": style.FAINT, "linewidth": 1.2, "linestyle": (0, (1, 3))},
}
_MARKS: dict[str, style.Look] = {
    "granted": {"marker": "o", "color": style.INK, "markersize": 5},
    "refused": {"marker": "s", "color": style.INK, "markerfacecolor": "white", "markersize": 5},
    "lost": {"marker": "x", "color": style.RED, "markersize": 5, "markeredgewidth": 1.4},
    "not read": {"marker": "|", "color": style.SOFT, "markersize": 6, "markeredgewidth": 1.4},
    "suspects": {"marker": "v", "color": style.ORANGE, "markeredgecolor": style.INK},
}
_RANKS = {"outcome": 0, "fault": 0, "RequestVote": 1, "timeout": 5, "Heartbeat": 6, "Append": 7}
"""Of labels; others have 3."""


def messages(
    obj: Any,
    ax: Axes | None = None,
    *,
    term: int | None = None,
    steal: Steal | int | None = None,
    since_s: float | None = None,
    until_s: float | None = None,
    append: bool = False,
    calls: Iterable[str] = USUAL_CALLS,
) -> Axes:
    """A space-time diagram of the messages of an election, of a steal, or of a given time.

    By default it shows the first election after the founding; without one, a steal, or
    else the founding. Time runs downwards, in the true order but not to scale. A simulated run is
    repeated to record its messages. Of live nodes it shows the polls, votes and steals that their
    events record, with estimated times of arrival.

    Args:
        obj: A simulated run, a scene, a cluster, nodes, or their events.
        ax: Where to draw. Labels that find no room in it are left out, the least important first.
        term: The election of this term, also if nobody won it, with the failed term before it or
            the term after it.
        steal: One of ``events.steals()``, or its index; ``True`` for the first among three nodes.
        since_s: The beginning of the time to show: virtual seconds of a run, else seconds since
            the first event. By default the start.
        until_s: Its end; by default that of the history.
        append: Also draw ``Append``, which carries the log and Raft's heartbeats.
        calls: The names of the calls to draw.

    Raises:
        ConfigError: There is no such term, steal or call, or more than one choice was made.
        TypeError: ``obj`` has no events; for a run of a sweep, give ``row.rerun()``.
        ValueError: There is nothing to draw, or more than 1000 messages or 15 nodes.
    """
    obj = obj.run if isinstance(obj, Replay) and obj.run is not None else obj
    log, run = nonempty_log_of(obj), obj if isinstance(obj, Run) else None
    drawn = {*_check_calls(calls), *(["Append"] if append else [])}
    drawn |= {STEAL} if "AssignTask" in drawn else set()
    is_timed = since_s is not None or until_s is not None
    if (term is not None) + (steal is not None) + is_timed > 1:
        raise ConfigError("give only one of term=, steal=, and since_s= with until_s=")
    if steal is None and term is None and not is_timed and _has_only_steals(log):
        steal = True
    origin_us = 0 if run is not None else int(log[0]["at_us"])
    if steal is not None:
        chosen = windows.find_steal(log, steal)
        near = Window(chosen.at_us - windows.STEAL_US, chosen.at_us + windows.STEAL_US, "")
        sent = [] if run is None else _recorded(run, near)
        window, sent = windows.around_steal(log, chosen, sent)
    else:
        end_s = (log[-1]["at_us"] - origin_us) / 1e6 if run is None else run.duration_s
        if is_timed:
            window = _between(since_s, until_s, origin_us, end_s)
        else:
            window = windows.around_election(log, term)
        sent = [] if run is None else _recorded(run, window)
    if run is None:
        exchange = with_silences(collect(log, window, inferred_messages(log, window), drawn), log)
    else:
        exchange = collect(log, window, sent, drawn)
    axes = _Diagram(exchange, ax).draw(origin_us, is_inferred=run is None)
    if ax is None:
        style.pyplot().gcf().set_figwidth(max(WIDTH, 0.8 * len(exchange.names)))
    return axes


def _check_calls(calls: Iterable[str]) -> list[str]:
    names = [calls] if isinstance(calls, str) else list(calls)
    for name in names:
        if name not in CALLS:
            hint = did_you_mean(str(name), CALLS)
            raise ConfigError(f"calls: {name!r} is none of {', '.join(CALLS)}{hint}")
    return names


def _has_only_steals(log: EventLog) -> bool:
    """Whether tasks were stolen, and nobody sought to lead after the founding."""
    founded_us = min((election.at_us for election in log.elections()), default=0)
    later = log.filter("polled", "campaigned", "became_leader", since_us=founded_us + 1)
    return bool(log.steals()) and not later


def _between(since_s: object, until_s: object, origin_us: int, end_s: float) -> Window:
    since = number("since_s", 0.0 if since_s is None else since_s, 0.0, end_s)
    until = min(number("until_s", end_s if until_s is None else until_s, since, math.inf), end_s)
    title = f"Messages from {since:g} to {until:g} s"
    return Window(origin_us + us(since), origin_us + us(until), title)


def _recorded(run: Run, window: Window) -> list[Message]:
    since_s = max(window.since_us, 0) / 1e6
    return run.messages_between(since_s, (window.until_us + 1) / 1e6)


def _sending(message: Message) -> Moment:
    return Moment(us(message.sent_s), message.sender, message.answer is None)


class _Diagram:
    """Draws one exchange. A unit of x is a lane, and one of y a point at the natural height."""

    def __init__(self, exchange: Exchange, ax: Axes | None) -> None:
        self._exchange = exchange
        self._x = {name: x for x, name in enumerate(exchange.names)}
        moments = [_sending(message) for message in exchange.messages]
        moments += [Moment(at, m.receiver) for m in exchange.messages if (at := self._arrival(m))]
        moments += [Moment(note.at_us, note.node) for note in exchange.notes]
        moments += [Moment(at, name) for name, own in exchange.phases.items() for at, _ in own[1:]]
        self._rows = Rows(exchange.names, moments, self._labels())
        height = min(1.1 + max(self._rows.height, 100) / 72, MAX_HEIGHT)
        self._ax = style.new_axes(height, COLUMN) if ax is None else ax
        self._legend: dict[str, style.Look] = {}

    def draw(self, origin_us: int, is_inferred: bool) -> Axes:
        ax, exchange = self._ax, self._exchange
        style.plain(ax, grid="y")
        ax.grid(False)
        ax.spines["bottom"].set_visible(False)
        self._rows.draw(ax, exchange.window.since_us)
        for message in exchange.messages:
            self._arrow(message)
        for name, phases in exchange.phases.items():
            self._lane(name, phases)
        for note in exchange.notes:
            y = self._rows.y(note.at_us, note.node)
            if not note.node:
                ax.axhline(y, color=style.RED, linewidth=0.8, linestyle="--", zorder=1)
            elif note.kind == "timeout":
                self._mark("suspects", self._x[note.node], y)
        ax.set_xticks(range(len(self._x)), map(style.literal, self._x))
        ax.tick_params(length=0, labeltop=True, labelbottom=False)
        since_s = f"{(exchange.window.since_us - origin_us) / 1e6:.4f}".rstrip("0").rstrip(".")
        ax.set_ylabel(f"ms after {since_s} s (not to scale)", fontsize=style.TEXT)
        style.title(ax, exchange.window.title + (" (from events)" if is_inferred else ""))
        style.note(ax, " ")  # keeps the title above the names
        if not exchange.messages:
            style.say_why_empty(ax, "no such messages")
        order = [*_LINES, *CALLS, *_MARKS, *_LANES]
        entries = sorted(self._legend.items(), key=lambda entry: order.index(entry[0]))
        style.legend_below(ax, [style.line(label, **look) for label, look in entries], below=4)
        return ax

    def _arrival(self, message: Message) -> int | None:
        """``None`` if it does not arrive, or only when its receiver resumes after the window."""
        if message.fate != "arrived" or message.ended_s is None:
            return None
        at, exchange = us(message.ended_s), self._exchange
        is_frozen = exchange.phases[message.receiver][-1][1] == "frozen"
        return None if is_frozen and at > exchange.window.until_us else at

    def _labels(self) -> Iterator[Label]:
        for note in self._exchange.notes:
            rank, short = _RANKS.get(note.kind, 3), note.text.partition("\n")[0]
            if note.text:
                moment = Moment(note.at_us, note.node)
                yield Label(moment, note.text, short, rank, self._free_side(moment), rank == 0)
        for message in self._exchange.messages:
            away = self._x[message.sender] - self._x[message.receiver]
            if text := self._words(message):
                rank = _RANKS.get(message.call, 3) + (message.answer is not None)
                side = int(math.copysign(1, away)) if message.answer else None
                short = text.rpartition("\n")[2].rpartition(", ")[2].partition(": ")[0]
                yield Label(_sending(message), text, short, rank, side)

    def _free_side(self, moment: Moment) -> int:
        """The side from which no message arrives then; 0 if none does."""
        for message in self._exchange.messages:
            if (self._arrival(message), message.receiver) == moment[:2]:
                return 1 if self._x[message.sender] < self._x[message.receiver] else -1
        return 0

    def _words(self, message: Message) -> str:
        if message.answer is None:
            if message.call == "RequestVote":
                return f"RequestVote, term {message.term}"
            is_plain = not message.detail or message.call == "Append"
            return message.call if is_plain else f"{message.call}: {message.detail}"
        if message.detail == "already voted":
            vote = self._exchange.votes.get((message.sender, message.term or 0))
            return f"refused:\nvoted {vote}" if vote else "refused:\nhas voted"
        if message.answer == "refused":
            return f"refused:\n{message.detail}".rstrip(":\n")
        return "" if message.answer in ("score", "accepted", "received") else message.answer

    def _arrow(self, message: Message) -> None:
        from matplotlib.patches import FancyArrowPatch

        start = (self._x[message.sender], self._rows.y(*_sending(message)))
        to, arrival = self._x[message.receiver], self._arrival(message)
        look = {"linewidth": 0.8, **_LINES.get(message.call, _OTHER_LINE)}
        self._legend[message.call] = dict(look)
        if arrival is None:
            short = math.copysign(1 - LOST_AFTER, to - start[0])
            end = (to - short, start[1] + 3 + 0.5 * abs(to - start[0]))
            self._mark("lost" if message.fate == "lost" else "not read", *end)
        else:
            least = start[1] + (8 if message.sender == message.receiver else 0)
            end = (to, max(self._rows.y(arrival, message.receiver), least))
        if message.answer in ("granted", "refused"):
            self._mark(message.answer, *start)
        if message.answer == "granted":
            look["linewidth"] = 1.6
        elif message.answer:
            look |= {"linewidth": 0.7, "alpha": 0.55}
        head = "-" if arrival is None else "->" if message.answer else "-|>"
        bend = 1.2 if message.sender == message.receiver else 0.0
        look |= {"arrowstyle": head, "connectionstyle": f"arc3,rad={bend}", "mutation_scale": 7}
        arrow = FancyArrowPatch(start, end, shrinkA=0, shrinkB=2, zorder=3, **look)
        arrow.set_gid(f"{message.call} {message.sender} {message.receiver} {message.answer or ''}")
        self._ax.add_artist(arrow).set_in_layout(False)

    def _mark(self, what: str, x: float, y: float) -> None:
        look = self._legend[what] = {"linestyle": "", "markersize": 5, **_MARKS[what]}
        self._ax.plot(x, y, zorder=5, gid=what, **look)

    def _lane(self, name: str, phases: Sequence[tuple[int, str]]) -> None:
        tops = [self._ax.get_ylim()[1], *(self._rows.y(at, name) for at, _ in phases[1:])]
        for (_, phase), top, bottom in zip(
            phases, tops, [*tops[1:], self._rows.height], strict=True
        ):
            look = {"solid_capstyle": "butt", **_LANES[phase]}
            self._ax.plot([self._x[name]] * 2, (top, bottom), zorder=2, **look)
            if phase not in ("follower", "dead"):
                self._legend[phase] = look
