"""Where a running task stands, and where its time goes."""

from __future__ import annotations

import json
import time
from collections import Counter, defaultdict
from dataclasses import dataclass
from typing import Any

from ... import _core
from ..._base.tracebacks import known_source
from ..._inspect.names import in_one_line

SAMPLE_PAUSE_S = 0.01
_LISTED_LINES = 15
_SILENCE_S = 3.0
"""A profile ends if the runner has not answered for so long."""


class Printed:
    """Shows its text at a prompt and in a notebook."""

    def __repr__(self) -> str:
        return str(self)


@dataclass(frozen=True, repr=False)
class TaskStack(Printed):
    """Where a task stands. ``str()`` gives the text of ``hustings stack``."""

    task_id: str
    function: str
    node: str
    runner: dict[str, Any] | None
    """``pid``, ``memory`` in bytes, and ``cpu_s`` since the runner's start."""
    threads: list[dict[str, Any]]
    """The task's thread or coroutine, and then the others that it may wait for. Each has a ``name``
    and ``frames``, the innermost last, with ``file``, ``line``, ``function`` and ``source``.
    ``own`` is the index of the innermost frame that is in no library; ``in_library`` is true if
    there is none."""
    holds_lock: bool
    """The interpreter's lock was not released in time, as during a long call of native code."""
    problem: str | None
    """Why there is no stack: the task does not run, or its runner or node does not answer."""

    def __str__(self) -> str:
        lines = self._heading()
        if self.holds_lock:
            lines.append(
                "  the interpreter's lock is not released: a long native call, or busy threads"
            )
        stacks = Counter((x["name"], *map(_frame_lines, x["frames"])) for x in self.threads)
        for (name, *frames), count in stacks.items():
            lines.append(f"{f'{count} x ' * (count > 1)}{name} (most recent call last):")
            lines += [line for frame in frames for line in frame]
        return "\n".join(map(in_one_line, lines))

    def _heading(self) -> list[str]:
        lines = [f"{self.task_id}  {self.function}"]
        if self.runner:
            age = show_seconds(self.runner["tasks"][0]["running_s"])
            lines.append(f"  runs for {age} on {self.node}, {show_runner(self.runner)}")
        return [*lines, f"  {self.problem}"] if self.problem else lines


@dataclass(frozen=True, repr=False)
class Profile(Printed):
    """The lines of a task by their share of the time."""

    last: TaskStack
    samples: int
    seconds: float
    cpu_s: float
    memory_growth: int
    lines: list[dict[str, Any]]
    problem: str | None
    """Why it has ended early."""

    def __str__(self) -> str:
        lines = self.last._heading()
        if self.samples:
            lines.append(
                f"  {self.samples} samples in {self.seconds:.1f} s: "
                f"{self.cpu_s / self.seconds:.0%} of a core, "
                f"memory {self.memory_growth / 2**20:+,.1f} MiB"
            )
            lines += [f"  ended early: {self.problem}"] if self.problem else []
            lines.append(" self  total")
        for line in self.lines[:_LISTED_LINES]:
            lines.append("{self:5.0%} {total:6.0%}  {file}:{line} in {function}".format(**line))
            lines += [" " * 16 + line["source"]] if line["source"] else []
        return "\n".join(map(in_one_line, lines))


def _frame_lines(frame: dict[str, Any]) -> tuple[str, ...]:
    place = '  File "{file}", line {line}, in {function}'.format(**frame)
    return (place, f"    {frame['source']}") if frame["source"] else (place,)


def show_seconds(seconds: float) -> str:
    """Return a duration for people."""
    for unit, length in (("days", 86_400), ("h", 3_600), ("min", 60), ("s", 1)):
        if seconds >= 2 * length:
            return f"{seconds / length:.1f} {unit}"
    return f"{max(seconds, 0) * 1000:.0f} ms"


def show_runner(runner: dict[str, Any]) -> str:
    """Return the process of a task with its figures."""
    whose = " of the node" if runner["is_thread"] else ""
    calls = f" with {runner['task_count']} calls" if runner["task_count"] > 1 else ""
    figures = (
        f"{runner['memory'] / 2**20:,.0f} MiB, {runner['cpu_s']:.1f} s of processor time in all"
    )
    return f"process {runner['pid']}{whose}{calls}: {figures}"


def take(
    client: _core.Client, task_id: str, timeout: float, *, is_sample: bool = False
) -> TaskStack:
    """Ask the task's runner."""
    question = {"task": task_id, "sample": "yes" * is_sample}
    stack = TaskStack(**json.loads(client.answer_view("stack", question, timeout)))
    for frame in (frame for thread in stack.threads for frame in thread["frames"]):
        frame["source"] = frame["source"] or known_source(frame["file"], frame["line"])
    return stack


def profile(client: _core.Client, task_id: str, seconds: float, timeout: float) -> Profile:
    """Take stacks for so long, or until the attempt ends."""
    first = last = take(client, task_id, timeout)
    began = now = time.monotonic()
    samples, problem = 0, first.problem
    times: dict[tuple[Any, ...], dict[str, float]] = defaultdict(
        lambda: {"self": 0.0, "total": 0.0}
    )
    while not problem and now - began < seconds:
        time.sleep(SAMPLE_PAUSE_S)
        stack = take(client, task_id, timeout, is_sample=True)
        is_other = stack.node != first.node or _figure(stack, "pid") != _figure(first, "pid")
        if stack.problem and not is_other and time.monotonic() - now < _SILENCE_S:
            continue
        if problem := stack.problem or ("its attempt has ended" if is_other else None):
            break
        # A call that keeps the lock delays its sample, which therefore counts for more.
        before, now, last, samples = now, time.monotonic(), stack, samples + 1
        threads = stack.threads[:1] + [x for x in stack.threads[1:] if not x["in_library"]]
        stacks = [([tuple(x.items()) for x in one["frames"]], one["own"]) for one in threads]
        for frame in {frames[own] for frames, own in stacks if frames}:
            times[frame]["self"] += now - before
        for frame in dict.fromkeys(frame for frames, _ in stacks for frame in frames):
            times[frame]["total"] += now - before
    lines = [
        dict(frame) | {k: x / (now - began) for k, x in its.items()} for frame, its in times.items()
    ]
    lines.sort(key=lambda line: (-line["self"], -line["total"]))
    cpu_s, memory = (_figure(last, name) - _figure(first, name) for name in ("cpu_s", "memory"))
    return Profile(last, samples, now - began, cpu_s, memory, lines, problem)


def _figure(stack: TaskStack, name: str) -> Any:
    return stack.runner[name] if stack.runner else 0
