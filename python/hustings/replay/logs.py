"""The logs of the voters, as a simulation recorded them, and the entries that were overwritten."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import NamedTuple


class LogTail(NamedTuple):
    """The end of a voter's log from ``at_us`` on."""

    at_us: int
    node: str
    entries: Sequence[tuple[int, int]]
    """Index and term of each entry, the last one first."""
    commit: int


class Overwritten(NamedTuple):
    """Entries that a voter dropped, because the leader's log has others."""

    at_us: int
    node: str
    first: int
    last: int
    term: int


def within(logs: Sequence[LogTail], since_us: int, until_us: int) -> list[LogTail]:
    """Return each voter's log at the beginning of this time, and the changes in it."""
    before = {log.node: log for log in logs if log.at_us <= since_us}
    return [*before.values(), *(log for log in logs if since_us < log.at_us <= until_us)]


def find_overwritten(logs: Sequence[LogTail]) -> Iterator[Overwritten]:
    """Yield each loss of entries at the end of a log. A node that restarts empty has none."""
    latest: dict[str, LogTail] = {}
    for log in logs:
        old, latest[log.node] = latest.get(log.node, log), log
        first = log.entries[-1][0] if log.entries else None
        lost = [x for x in old.entries if first is not None and x[0] >= first]
        lost = [x for x in lost if x not in log.entries and x[0] > old.commit]
        if lost:
            yield Overwritten(log.at_us, log.node, lost[-1][0], lost[0][0], lost[-1][1])


def find_appended(logs: Sequence[LogTail], lost: Overwritten) -> LogTail:
    """Return the first log that had the first of these entries."""
    return next(log for log in logs if (lost.first, lost.term) in log.entries)
