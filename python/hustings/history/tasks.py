"""What the cluster says about single tasks: why one is where it is, what happened to it, and which
have failed. Failed tasks are kept for days and can run again."""

from __future__ import annotations

import contextlib
import json
import pickle
import re
import time
import uuid
import weakref
from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass, field
from datetime import datetime, timezone
from functools import partial
from typing import Any, TypeAlias

from .. import _core
from .._base.durations import as_seconds
from .._base.json_text import TOO_DEEP
from .._base.tracebacks import with_source
from .._serialization import typed
from ..errors import CodecRefusedError, HustingsError
from ..options import task_id_bytes
from .tables import Listing

AnyTask: TypeAlias = _core.Future[Any] | uuid.UUID | str | bytes
"""A task, as its future or its id."""


@dataclass(frozen=True)
class Explanation:
    """Why a task is where it is: a sentence for people, and the same as data."""

    kind: str
    """``"finished"``, ``"running"``, ``"assigned"`` (given to a node, not known to run),
    ``"proposed"``, ``"delayed"``, ``"blocked"`` (it waits for other tasks), ``"limited"``
    (it waits for its ``limit``), ``"queued"``, ``"full"`` (every node in reach is),
    ``"out_of_reach"`` (only nodes beyond the leader's reach could take it), ``"infeasible"`` (no
    member offers what it needs), ``"no_node"`` (none can take it), ``"no_quorum"``, ``"sending"``
    (not yet at the cluster), ``"store_full"`` (its result waits for room among the large values),
    ``"sleeping"``, ``"waiting"`` (for a signal or a child), ``"paused"`` (its function is, or its
    replay differs), ``"rejected"`` or ``"unknown"``."""
    sentence: str
    """The answer in words."""
    facts: Mapping[str, float | str] = field(default_factory=dict)
    """What the sentence is made of: counts, names, and seconds where a name ends in ``_s``."""

    def __str__(self) -> str:
        return self.sentence


@dataclass(frozen=True)
class TaskEvent:
    """One step of a task's history."""

    at: float
    """When, in seconds since 1970 by the leader's clock."""
    kind: str
    """``"accepted"``, ``"assigned"``, ``"stolen"``, ``"copied"`` (beside an attempt that takes too
    long), ``"failed"``, ``"timed_out"``, ``"crashed"``,
    ``"handed_back"``, ``"requeued"``,
    ``"node_lost"``, ``"replaced"``, ``"cached"`` (it got the outcome of an
    equal call), ``"suspended"``, ``"paused"``, ``"matched_by_position"``, ``"signals_dropped"``;
    last of all ``"succeeded"``, ``"failed"``, ``"cancelled"``, ``"expired"``
    or ``"quarantined"``."""
    node: str | None = None
    """The name of the node, or its id if it is gone; ``None`` for nobody."""
    attempt: int = 0
    """Which attempt, counted from 1; 0 for none."""

    def __str__(self) -> str:
        time = datetime.fromtimestamp(self.at).strftime("%H:%M:%S.%f")[:-3]
        place = f" on {self.node}" if self.node else ""
        attempt = f", attempt {self.attempt}" if self.attempt else ""
        return f"{time} {self.kind}{place}{attempt}"


def build_explanation(told: Mapping[str, Any]) -> Explanation:
    """The explanation in what the native client was told."""
    return Explanation(str(told["kind"]), str(told["sentence"]), dict(told["facts"]))


def build_history(told: Mapping[str, Any]) -> list[TaskEvent]:
    """The history in what the native client was told; steps left out of a long one are said so."""
    events = [
        TaskEvent(step["at_ms"] / 1000, step["kind"], step["node_name"], step["attempt"])
        for step in told["history"]
    ]
    if told["skipped"]:
        kind = f"... {told['skipped']} steps left out"
        events.insert(min(9, len(events)), TaskEvent(events[0].at, kind))
    return events


# --- failed tasks ---------------------------------------------------------------------------------


When = datetime | float
"""A time of day, or seconds since 1970."""


@dataclass(frozen=True)
class FailedTask:
    """A task that failed."""

    task_id: str
    function: str
    error: str
    """Why, in one line."""
    node: str | None
    """The name of the node that ran it last; ``None``: none did."""
    attempts: int
    key: str | None
    submitted_at: float
    """Seconds since 1970."""
    failed_at: float
    """Seconds since 1970."""
    retried_as: str | None
    """The task that ran it again."""
    retry_of: str | None
    """The failed task that this one ran again."""
    message: str | None = field(repr=False)
    """The exception's text."""
    traceback: str = field(repr=False)
    output: str = field(repr=False)
    """The last that it printed and logged, of each attempt."""
    has_arguments: bool = field(repr=False)
    """Its arguments are kept, so it can be run again."""
    codec: str | None = field(repr=False)
    payload: bytes = field(repr=False)
    """Its arguments, encoded by ``codec``."""
    blob_bytes: int = field(repr=False)
    """The size of large arguments, which are not in ``payload``."""
    client: str | None = None
    """The name of its client."""
    limit_key: str | None = None
    """The key of its limit."""
    text_id: str | None = None
    """The text that was given as ``task_id=``, also for a retry of that task."""

    def arguments(self, allow_pickle: bool = False) -> tuple[tuple[Any, ...], dict[str, Any]]:
        """The arguments of the call. Pickled arguments are code: they are only decoded with
        ``allow_pickle``. Large ones are downloaded, so the cluster must still be open. Raises
        ``CodecRefusedError``, and ``HustingsError`` where there are none.
        """
        if not self.has_arguments:
            raise HustingsError(f"the arguments of task {self.task_id} are not kept")
        if self.codec == "pickle" and not allow_pickle:
            raise CodecRefusedError("the arguments are pickled, which is code; give allow_pickle")
        buffers = [download() for download in _downloads.get(id(self), ())]
        if self.blob_bytes and not buffers:
            raise HustingsError(f"the arguments of task {self.task_id} are large: list it again")
        payload = buffers.pop(0) if self.blob_bytes else self.payload
        if self.codec == "pickle":
            args, kwargs = pickle.loads(payload, buffers=buffers)
        elif self.codec == "safe":
            args, kwargs = typed.loads_call(self.function, payload)
        else:
            try:
                call = json.loads(bytes(payload))
            except RecursionError:
                raise HustingsError(f"the arguments of task {self.task_id}: {TOO_DEEP}") from None
            args, kwargs = call.get("args", []), call.get("kwargs", {})
        return tuple(args), dict(kwargs)


_downloads: dict[int, list[Callable[[], Any]]] = {}
"""How to get the large values of a ``FailedTask``, by its ``id()``. Not a field, as the fields are
plain data for tables."""


@dataclass(frozen=True)
class FailedGroup:
    """Failed tasks of one function with the same error."""

    function: str
    error: str
    """The error of the latest task."""
    tasks: tuple[FailedTask, ...]
    """The latest first."""


def describe_evicted(count: int) -> str:
    """Say that failed tasks are missing from a list or a retry."""
    return (
        f"{count} failed tasks were evicted or lost their arguments, and cannot be run again; to "
        "keep more, raise limits.failure_bytes and limits.argument_bytes"
    )


class FailedTasks(Listing[FailedTask]):
    """Failed tasks, the latest first."""

    total: int
    """How many there are in all; more than are listed where ``limit`` was reached."""
    evicted: int = 0
    """How many may have fitted, and were evicted or lost their arguments because of a limit."""

    def groups(self) -> list[FailedGroup]:
        """By function and error, the largest group first. Numbers and ids in an error's text do not
        tell it from another."""
        found: dict[tuple[str, str], list[FailedTask]] = {}
        for task in self:
            found.setdefault((task.function, _alike(task.error)), []).append(task)
        groups = [FailedGroup(g[0].function, g[0].error, tuple(g)) for g in found.values()]
        return sorted(groups, key=lambda group: -len(group.tasks))


def _alike(error: str) -> str:
    return re.sub(r"\b[0-9a-fA-F]{8,}\b|\d+", "0", error)


def build_failed(client: _core.Client, row: Mapping[str, Any]) -> FailedTask:
    """The task in what the native client was told."""
    row = {**row, "traceback": with_source(row["traceback"])}
    task = FailedTask(**{name: row[name] for name in row if name not in ("type", "blobs")})
    if row["blobs"]:
        identity = task_id_bytes(task.task_id)
        _downloads[id(task)] = [partial(client.download, identity, *blob) for blob in row["blobs"]]
        weakref.finalize(task, _downloads.pop, id(task))
    return task


def build_filter(
    tasks: Iterable[AnyTask],
    name: str | None,
    key: str | None,
    node: str | None,
    since: When | None,
    until: When | None,
    **names: str,
) -> dict[str, Any]:
    """Return the native filter; empty if nothing is asked for. ``names``: a checked ``client``,
    ``limit_key`` and ``text_id``."""
    ids = [t.task_id if isinstance(t, _core.Future) else t for t in tasks]
    asked: dict[str, Any] = {"task_ids": [task_id_bytes(identity) for identity in ids]}
    asked |= {"name": name, "key": key, "node": node, **names}
    asked |= {"since_ms": _ms("since", since), "until_ms": _ms("until", until)}
    return {field: value for field, value in asked.items() if value}


def _ms(name: str, when: When | None) -> int:
    if when is None:
        return 0
    if isinstance(when, datetime):
        when = when.timestamp()
    if isinstance(when, bool) or not isinstance(when, (int, float)):
        raise TypeError(f"{name}={when!r}: give a datetime, or seconds since 1970")
    if not 0 <= when < 1e11:
        raise ValueError(f"{name}={when!r}: give a datetime, or seconds since 1970")
    return max(1, round(when * 1000))


def parse_when(text: str) -> float:
    """``90s``, ``15m``, ``12h`` or ``3d`` before now, or a date and time of this machine's zone, as
    seconds since 1970."""
    with contextlib.suppress(TypeError):  # it is no duration
        return max(0.001, time.time() - as_seconds("", text.strip()))
    try:
        at = datetime.fromisoformat(text.strip().replace("Z", "+00:00")).timestamp()
    except (ValueError, OverflowError, OSError):
        at = -1.0
    if at < 0:
        raise ValueError(f"{text!r}: give 90s, 15m, 12h or 3d, or a time as 2026-01-31T18:00")
    return at


def show_time(at: float) -> str:
    """For people, in this machine's zone."""
    return datetime.fromtimestamp(at, timezone.utc).astimezone().strftime("%Y-%m-%d %H:%M:%S")
