"""Finds the tasks that time limits cut off again and again.

A job may end while there is no leader. So it leaves the ids in the shared folder, and the next
leader compares their journals with those at their last cut-off.
"""

from __future__ import annotations

import json
import uuid
from collections.abc import Callable, Iterator
from pathlib import Path

from .._base.written_files import load, write_private

_KNOWN = "known"


def note(shared: Path, job: str, tasks: list[int]) -> None:
    """Leave the tasks that ran when a job reached its limit."""
    if tasks:
        (shared / "cutoffs").mkdir(exist_ok=True)
        write_private(shared / "cutoffs" / job, json.dumps(dict.fromkeys(tasks)))


def review(
    shared: Path, recorded_calls: Callable[[int], tuple[str, int] | None]
) -> Iterator[tuple[str, str]]:
    """Yield a warning and the function of each task that has made no progress between two."""
    for path in sorted(shared.glob("cutoffs/[0-9]*")):
        known = load(path.with_name(_KNOWN))
        for task in load(path):
            if (found := recorded_calls(int(task))) is None:
                continue
            function, calls = found
            if known.get(task) == calls:
                text = (
                    f"task {function} ({uuid.UUID(int=int(task))}) was cut off by the time limits "
                    "of two jobs, and has stored no step in between. Give the jobs more time=, the "
                    "task a timeout= so that it waits for a fresh job, or divide it into steps"
                )
                yield text, function
            known[task] = calls
        unfinished = {task: calls for task, calls in known.items() if recorded_calls(int(task))}
        write_private(path.with_name(_KNOWN), json.dumps(unfinished))
        path.unlink(missing_ok=True)
