"""``hustings sim``: imagines a cluster, says who led when and why, and draws it."""

from __future__ import annotations

import argparse
import json
import math
import os
from dataclasses import asdict
from pathlib import Path
from typing import Any

from .._base.durations import parse_duration
from .._base.random_failures import RandomFailures
from ..config import Config
from ..errors import ConfigError
from ..simulation import Run, Simulation, Step
from ..simulation.hours import run_hours

SHOWN = 20
"""Findings that are printed."""


def run(arguments: argparse.Namespace) -> int:
    """Runs the command; 1 if a promise was broken."""
    if arguments.hours is not None:
        return _run_hours(arguments)
    if arguments.plot:
        _check_file("--plot", arguments.plot)
        _check_format(arguments.plot)
    if arguments.replay:
        _check_file("--replay", arguments.replay)
    failures = None
    if arguments.mtbf is not None:
        kinds = tuple(arguments.kinds.split(","))
        failures = RandomFailures(arguments.mtbf, arguments.mttr, kinds=kinds, seed=arguments.seed)
    simulation = Simulation(
        arguments.nodes,
        seed=arguments.seed,
        config=Config(profile=arguments.profile),
        script=[_step_until(arguments.seconds, text) for text in arguments.at],
        failures=failures,
        workers=arguments.workers,
        tasks_per_s=arguments.tasks,
        disk="simulated" if arguments.failing_disks else True,
    )
    ran = simulation.run(seconds=arguments.seconds)
    print(json.dumps(_as_dict(ran)) if arguments.json else _as_text(ran))
    try:
        if arguments.plot:
            _draw(ran, arguments.plot)
        if arguments.replay:
            ran.replay().save(arguments.replay)
    except BrokenPipeError:
        raise
    except OSError as error:
        raise ConfigError(f"the file cannot be written: {error}") from error
    return 1 if ran.violations else 0


def _check_file(option: str, path: str) -> None:
    """Refuses a file that cannot be written, before a run that may take long."""
    file = Path(path)
    if not file.parent.is_dir():
        raise ConfigError(f"{option} {path}: there is no folder {file.parent}")
    if file.is_dir():
        raise ConfigError(f"{option} {path}: this is a folder; give a file")
    if not os.access(file if file.exists() else file.parent, os.W_OK):
        raise ConfigError(f"{option} {path}: you may not write there")


def _check_format(path: str) -> None:
    """Refuses a picture whose format nobody can draw."""
    from matplotlib.backend_bases import FigureCanvasBase

    known = FigureCanvasBase.get_supported_filetypes()
    ending = Path(path).suffix.removeprefix(".").lower()
    if ending and ending not in known:
        raise ConfigError(f"--plot {path}: no known format; give one of {', '.join(sorted(known))}")


def _run_hours(arguments: argparse.Namespace) -> int:
    """Schedules and waiting tasks; 1 if one came twice, was forgotten or came too early."""
    ran = run_hours(arguments.hours, seed=arguments.seed)
    if arguments.json:
        print(json.dumps(asdict(ran)))
        return 1 if ran.findings else 0
    faults = ", ".join(f"{kind} {count}" for kind, count in sorted(ran.faults.items())) or "none"
    broken = ", ".join(f"{count} {kind.replace('_', ' ')}" for kind, count in ran.broken.items())
    print(
        f"hours     {ran.hours:g}, in {ran.took_s:.0f} s\n"
        f"faults    {faults}; {ran.leaders} leaders\n"
        f"schedules {ran.due} times due: {ran.created} runs, {ran.left_out} left out by rule\n"
        f"tasks     {ran.tasks}, {ran.waiting} of them waited for others; {ran.attempts} attempts\n"
        f"broken    {broken}"
    )
    for found in ran.findings[:SHOWN]:
        print(f"  {found.kind}, seed {found.seed} at {found.at_h:.3f} h: {found.problem}")
    return 1 if ran.findings else 0


def _step_until(end_s: float, text: str) -> Step:
    step = parse_step(text)
    if not step[0] <= end_s:
        raise ConfigError(
            f"--at {text!r}: the run ends at {end_s:g} s; give an earlier time or --seconds"
        )
    return step


def parse_step(text: str) -> Step:
    """``"8:partition:n1,n2:n3"`` as a step of a script."""
    at, *words = text.split(":")
    try:
        seconds = parse_duration(at)
        if not 0 <= seconds < math.inf:
            raise ValueError
    except ValueError:
        raise ConfigError(
            f"--at {text!r}: give T:ACTION[:NODE...], T in seconds or such as 2m"
        ) from None
    if not words:
        raise ConfigError(f"--at {text!r}: the action is missing, e.g. 5:kill:leader")
    action, *rest = words
    if action == "partition":
        return (seconds, action, *(group.split(",") for group in rest))
    return (seconds, action, *(_word(word) for word in rest))


def _word(word: str) -> str | float | None:
    if word in ("", "*"):
        return None
    try:
        return parse_duration(word)
    except ValueError:
        return word


def _as_dict(ran: Run) -> dict[str, Any]:
    return {
        "seed": ran.seed,
        "trace": ran.trace,
        "virtual_s": ran.duration_s,
        "messages": ran.messages,
        "facts": ran.facts,
        "writes": list(ran.writes),
        "faults": dict(ran.faults),
        "healed_s": ran.healed_s,
        "tasks": None if ran.tasks is None else vars(ran.tasks),
        "violations": [vars(violation) for violation in ran.violations],
        "unfinished": None if ran.unfinished is None else vars(ran.unfinished),
        "changes": [{**vars(change), "best_won": change.best_won} for change in ran.changes],
    }


def _as_text(ran: Run) -> str:
    lines = []
    for change in ran.changes:
        took = "" if change.duration_s is None else f" {change.duration_s * 1e3:7.1f} ms"
        best = {None: "", True: "  the best", False: f"  not the best ({change.best})"}
        lines.append(
            f"{change.at_s:10.3f} s  term {change.term:<4} {change.leader:4} "
            f"{change.cause:9}{took}{best[change.best_won]}"
        )
    if (last := ran.unfinished) is not None:
        lines.append(f"{last.since_s:10.3f} s  nobody is elected in the last {last.waited_s:.3f} s")
    sent, told = ran.writes
    faults = ", ".join(f"{kind} {count}" for kind, count in sorted(ran.faults.items())) or "none"
    lines += [
        f"faults    {faults}",
        f"writes    {told} of {sent} acknowledged",
        *_tasks(ran),
        f"promises  {ran.facts} facts looked at, {len(ran.violations)} broken",
        *(f"  {v.promise} at {v.at_s:.3f} s: {v.problem}" for v in ran.violations),
        f"trace     {ran.trace} ({ran.messages} messages in {ran.duration_s:.1f} virtual s)",
    ]
    return "\n".join(lines)


def _tasks(ran: Run) -> list[str]:
    tasks = ran.tasks
    if tasks is None:
        return []
    drained = "never" if tasks.drained_s is None else f"{tasks.drained_s:.1f} s after healing"
    return [
        f"tasks     {tasks.accepted} of {tasks.submitted} accepted, {tasks.outcomes} outcomes, "
        f"{tasks.attempts} attempts; all out {drained}",
        f"          lost {tasks.lost}, double {tasks.double}, invented {tasks.invented}, "
        f"contradicting {tasks.contradicting}",
    ]


def _draw(ran: Run, path: str) -> None:
    import matplotlib

    matplotlib.use("Agg")
    from .. import viz

    viz.picture(ran).savefig(path, dpi=150, bbox_inches="tight")
