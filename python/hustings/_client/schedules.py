"""Periodic tasks. Each run happens once in the whole cluster."""

from __future__ import annotations

import json
import uuid
from collections.abc import Mapping
from dataclasses import dataclass, field
from datetime import datetime, timezone
from typing import TYPE_CHECKING, Any, NoReturn

from .._base.durations import MAX_S, Duration, as_seconds, show
from ..errors import ConfigError, did_you_mean

if TYPE_CHECKING:
    from .. import _core

MIN_EVERY_S, MAX_EVERY_S = 1.0, MAX_S
"""Bounds of ``every``, in seconds."""
CATCH_UP = ("once", "all", "never")
OVERLAP = ("skip", "allow", "replace")
WORDS = ("every", "cron", "tz", "catch_up", "overlap")
"""Arguments of ``@task`` that define a schedule."""
_FAR_MS = 253_402_300_000_000
"""The year 9999, in milliseconds since 1970: a time that never comes."""


@dataclass(frozen=True)
class Pace:
    """The timing of a schedule. Raises ``ConfigError``; the node parses cron patterns."""

    every: Duration | None = None
    cron: str | None = None
    tz: str | None = None
    catch_up: str = "once"
    overlap: str = "skip"

    def __post_init__(self) -> None:
        if (self.every is None) == (self.cron is None):
            raise ConfigError('schedule: give either every="15m" or cron="0 3 * * mon-fri"')
        if self.every is not None:
            _seconds(self.every)
            if self.tz is not None:
                raise ConfigError(f"tz={self.tz!r} belongs to cron=; every= goes by no wall clock")
        elif not isinstance(self.cron, str):
            raise TypeError(f"cron={self.cron!r}: give text, such as '0 3 * * mon-fri'")
        if self.tz is not None and not isinstance(self.tz, str):
            raise TypeError(f"tz={self.tz!r}: give text, such as 'Europe/Paris'")
        for name, value, known in (
            ("catch_up", self.catch_up, CATCH_UP),
            ("overlap", self.overlap, OVERLAP),
        ):
            if value not in known:
                listed = ", ".join(map(repr, known))
                raise ConfigError(f"{name}={value!r}: give one of {listed}")

    def to_json(self, name: str, module: str = "") -> str:
        """Return the ``Schedule`` fields for ``name``, without the task. ``module`` declares it."""
        told: dict[str, Any] = {
            "name": name,
            "module": module,
            "catch_up": 1 + CATCH_UP.index(self.catch_up),
            "overlap": 1 + OVERLAP.index(self.overlap),
        }
        if self.every is not None:
            return json.dumps(told | {"every_ms": round(_seconds(self.every) * 1000)})
        return json.dumps(told | {"cron": self.cron, "timezone": self.tz or ""})


def take_pace(options: dict[str, Any]) -> Pace | None:
    """Remove the scheduling arguments from a task's options and return them, or ``None``."""
    given = {word: options.pop(word) for word in WORDS if word in options}
    return Pace(**given) if given else None


def refuse_pace(name: str) -> NoReturn:
    """Refuse a periodic task that no node imports, since it would never run."""
    raise ConfigError(
        f"task {name!r} has every= or cron=, which only counts in a module that the nodes import: "
        "move it to one and give Node or Cluster.local(tasks=[...]), or call "
        "cluster.schedule(...) instead"
    )


def _seconds(every: Duration) -> float:
    try:
        seconds = as_seconds("every", every)
    except TypeError as error:
        raise (ConfigError(str(error)) if isinstance(every, str) else error) from None
    if not MIN_EVERY_S <= seconds <= MAX_EVERY_S:
        raise ConfigError(f"{show('every', every)}: give 1 second to 366 days")
    return seconds


@dataclass(frozen=True)
class Schedule:
    """A snapshot of a schedule, with methods to control it."""

    name: str
    function: str
    """The registered name of its task."""
    every: float | None
    """Seconds between runs, or ``None``."""
    cron: str | None
    tz: str
    catch_up: str
    overlap: str
    paused: bool
    declared: bool
    """True if code on the nodes declares it with ``@task(every=...)``."""
    waiting: bool
    """True if no live node declares it any more, so that it does not run."""
    next_run: datetime | None
    """In UTC; ``None``: never."""
    last_run: datetime | None
    last_task_id: str | None
    runs: int
    skipped: int
    """Number of runs skipped because they were missed or the previous one was still running."""
    _client: _core.Client = field(repr=False, compare=False)

    def pause(self) -> None:
        """Suspend the schedule until :meth:`resume`."""
        self._client.change_schedule("pause", self.name)

    def resume(self) -> None:
        """Continue the schedule at its next due time."""
        self._client.change_schedule("resume", self.name)

    def run_now(self) -> _core.Future[Any]:
        """Start an additional run now and return its future."""
        task_id = uuid.uuid4().bytes
        self._client.change_schedule("run", self.name, task_id)
        return self._client.future(task_id)

    def remove(self) -> None:
        """Delete the schedule; a run in progress continues. A schedule declared in code returns
        when that code is loaded again."""
        self._client.change_schedule("remove", self.name)

    def __str__(self) -> str:
        pace = f"every {self.every:g} s" if self.every else f"{self.cron} {self.tz}"
        if self.paused:
            return f"{self.name}: {pace}, paused"
        if self.waiting:
            return f"{self.name}: {pace}, waits: no node that is here declares it"
        when = "never" if self.next_run is None else f"{self.next_run:%Y-%m-%d %H:%M:%S} UTC"
        return f"{self.name}: {pace}, next {when}"


def build_schedule(client: _core.Client, told: Mapping[str, Any]) -> Schedule:
    """Build a schedule from a row of the native client."""
    return Schedule(
        name=told["name"],
        function=told["function"] or "",
        every=told["every_ms"] / 1000 if told["every_ms"] else None,
        cron=told["cron"] or None,
        tz=told["timezone"] or "UTC",
        catch_up=CATCH_UP[max(told["catch_up"], 1) - 1],
        overlap=OVERLAP[max(told["overlap"], 1) - 1],
        paused=told["paused"],
        declared=told["declared"],
        waiting=told["undeclared"],
        next_run=_time(told["next_ms"]),
        last_run=_time(told["last_ms"]),
        last_task_id=told["last_run"],
        runs=told["runs"],
        skipped=told["skipped"],
        _client=client,
    )


def _time(ms: int) -> datetime | None:
    return datetime.fromtimestamp(ms / 1000, timezone.utc) if 0 < ms < _FAR_MS else None


def find_schedule(schedules: list[Schedule], name: str) -> Schedule:
    """Return the schedule ``name``. Raises ``ConfigError`` with the closest match."""
    for schedule in schedules:
        if schedule.name == name:
            return schedule
    hint = did_you_mean(name, [schedule.name for schedule in schedules])
    raise ConfigError(f"no schedule {name!r}{hint}")
