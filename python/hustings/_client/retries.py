"""Runs failed tasks again, and says what the caller may not expect of that."""

from __future__ import annotations

from collections import Counter
from collections.abc import Mapping
from typing import Any, NamedTuple

from .. import _core
from ..errors import ConfigError
from ..history.tasks import describe_evicted

_MAX_REMARKS = 10


class Retried(NamedTuple):
    """``Retried`` in ``client.proto`` explains the fields."""

    task_id: str | None
    new: str | None
    refused: str
    other_options: list[str]


def retry(
    client: _core.Client,
    asked: Mapping[str, Any],
    timeout: float,
    *,
    resume: bool,
    force: bool,
    current_options: bool,
) -> tuple[list[Retried], int]:
    """Return the result for each task, and how many were evicted before."""
    if not asked:
        raise ConfigError("retry: give tasks, name=, key=, client=, limit_key=, node= or since=")
    evicted = client.failed(dict(asked), 1, False, timeout)[2]
    rows = client.retry(dict(asked), timeout, resume, force, current_options)
    return [Retried(*row) for row in rows], evicted


def describe_missed(retried: list[Retried], evicted: int) -> str:
    """Return the error of a retry that has missed evicted tasks."""
    count = sum(one.new is not None for one in retried)
    later = "To retry only later failures, give --since (since=)"
    return f"{count} tasks run again, but {describe_evicted(evicted)}. {later}"


def remarks(retried: list[Retried], *, current_options: bool) -> list[str]:
    """Return a line for each difference of options."""
    found: Counter[str] = Counter()
    for one in retried:
        if (options := ", ".join(one.other_options)) and current_options:
            found[f"stored options are replaced: {options}"] += 1
        elif options:
            remedy = "--current-options (current_options=True) replaces them"
            found[f"stored options are kept: {options}; {remedy}"] += 1
    return [f"{count} x {text}" for text, count in found.most_common(_MAX_REMARKS)]
