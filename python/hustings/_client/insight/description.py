"""The description of one task. ``src/node/dashboard/description.rs`` makes its fields."""

from __future__ import annotations

import json
import time
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from typing import Any

from ... import _core
from ..._base.tracebacks import with_source
from ..._inspect.names import in_one_line
from ..._serialization import attempts
from ...history.tasks import build_history, show_time
from ...options import task_id_bytes
from . import arguments
from .stack import Printed, show_runner, show_seconds

MAX_TEXT = 2_000
"""Characters of a value as text."""
_MAX_STEP_TEXT = 200

Fields = dict[str, Any]


@dataclass(frozen=True, repr=False)
class TaskDescription(Printed):
    """All that a cluster stores of a task. ``str()`` gives the text of ``hustings show``.

    A stored value is a dict with ``codec``, ``bytes`` and ``text``, and with ``value`` if it is
    small and can be decoded here. Times are seconds since 1970.
    """

    task_id: str
    function: str
    state: str
    """As in ``Cluster.tasks``, or ``"running"``."""
    why: str
    key: str | None
    node: str | None
    submitted_at: float
    finished_at: float | None
    attempts: int
    history: list[Fields]
    progress: Fields | None
    runner: Fields | None
    """While it runs: ``pid``, ``memory`` in bytes, and ``cpu_s``."""
    options: Fields | None
    """The options that differ from their defaults."""
    arguments: Fields | None
    """A stored value, whose ``value`` has ``args`` and ``kwargs``."""
    inputs: list[str]
    """The tasks whose results are among its arguments, or that it runs after."""
    result: Fields | None
    error: str | None
    traceback: str
    output: str
    parent: str | None
    retry_of: str | None
    retried_as: str | None
    children: list[Fields]
    """At most 100, failed and unfinished ones first, as in ``Cluster.tasks``."""
    steps: list[Fields]
    """Its latest steps, sleeps, waits and children: ``kind``, ``name``, ``call``, ``state``,
    ``began_at``, ``ended_at``, ``until``, ``attempts``, ``result``, ``error``, ``traceback`` and
    ``child``. Only those of a workflow have times."""
    signals: list[Fields]
    """The signals that no wait has taken: ``name``, ``at`` and ``value``."""
    missing: list[str]
    """The missing parts, each with its reason."""
    client: str | None = None
    limit_key: str | None = None
    text_id: str | None = None
    """The text that was given as ``task_id=``, also for a retry of that task."""
    latest_retry: str | None = None
    """The last task in the chain that ``retried_as`` begins."""

    def __str__(self) -> str:
        age, progress = show_seconds(time.time() - self.submitted_at), self.progress
        rows = {
            "text id": self.text_id,
            "why": self.why,
            "arguments": self.arguments and self.arguments["text"],
            "inputs": ", ".join(self.inputs),
            "options": ", ".join(f"{k}={x!r}" for k, x in (self.options or {}).items()),
            "key": self.key,
            "client": self.client,
            "limit": self.limit_key,
            "submitted": f"{show_time(self.submitted_at)}, {age} ago",
            "runner": self.runner and show_runner(self.runner),
            "progress": progress and "{done} of {total} {note}".format(**progress),
            "result": self.result and self.result["text"],
            "parent": self.parent,
            "retry of": self.retry_of,
            "run again": self.retried_as,
            "last retry": self.latest_retry != self.retried_as and self.latest_retry,
        }
        sections = {
            "steps": [line for step in self.steps for line in _step_lines(step)],
            "signals that no wait has taken": [
                f"{_clock(x['at'])}{x['name']!r}: {x['value']['text']}" for x in self.signals
            ],
            "children": [
                f"{x['task_id']}  {x['function']}  {x['error'] or x['state']}"
                for x in self.children
            ],
            "attempts": [str(x) for x in build_history({"history": self.history, "skipped": 0})],
            "traceback": self.traceback.splitlines(),
            "output": self.output.splitlines(),
            "not shown": self.missing,
        }
        lines = [f"{self.task_id}  {self.function}  {self.state}"]
        lines += [f"  {name:<10} {text}" for name, text in rows.items() if text]
        for title, section in sections.items():
            lines += [f"  {title}", *(f"    {line}" for line in section)] if section else []
        return "\n".join(map(in_one_line, lines))


def _clock(at: float | None) -> str:
    return "" if at is None else f"{show_time(at)}  ".removeprefix(show_time(time.time())[:11])


def _step_lines(step: Fields) -> Iterator[str]:
    began, ended, state = step["began_at"], step["ended_at"], step["state"]
    if began and ended:
        state += f" after {show_seconds(ended - began)}"
    state += f" until {_clock(step['until']).strip()}" if step["until"] else ""
    state += f", attempt {step['attempts']}" if step["attempts"] > 1 else ""
    yield f"{_clock(began)}{step['call']}  {state}"
    if text := step["error"] or (step["result"] or {}).get("text") or step["child"]:
        yield f"    {text[:_MAX_STEP_TEXT]}{'...' * (len(text) > _MAX_STEP_TEXT)}"


def describe(
    client: _core.Client, task_id: str | bytes, timeout: float, steps: int, allow_pickle: bool
) -> TaskDescription:
    """Ask the cluster. With ``allow_pickle``, this process decodes the pickled values."""
    task = task_id_bytes(task_id)
    fields = json.loads(client.describe(task, steps, allow_pickle, timeout))
    found = TaskDescription(**{**fields, "traceback": with_source(fields["traceback"])})

    def read_arguments(_: Fields) -> Fields:
        call = arguments.read(client, task, timeout, allow_pickle=True)
        return {
            "value": {"args": list(call[0]), "kwargs": call[1]},
            "text": arguments.show_call(call, MAX_TEXT),
        }

    if allow_pickle and found.arguments and found.arguments["codec"] == "pickle":
        _decode(found.arguments, read_arguments)
    for stored in (
        found.result,
        *(x["result"] for x in found.steps),
        *(x["value"] for x in found.signals),
    ):
        if stored and "pickle" in stored:
            _decode(stored, _read_pickle)
    return found


def _read_pickle(stored: Fields) -> Fields:
    value = attempts.decode_value("pickle", bytes.fromhex(stored.pop("pickle")))
    return {"value": value, "text": arguments.show_value(value, MAX_TEXT)}


def _decode(stored: Fields, read: Callable[[Fields], Fields]) -> None:
    try:
        stored.update(read(stored))
    except Exception as error:  # such as a class of another script
        stored["text"] = f"<pickled, and not decoded here: {error}>"
