"""The result of a check, with its findings in groups."""

from __future__ import annotations

import re
from collections import Counter
from dataclasses import dataclass, field
from typing import Literal

from .._inspect.names import in_one_line

MAX_GROUPS = 100
"""Further findings are grouped only by their effect and function."""
MAX_EXAMPLES = 20
Effect = Literal["pause", "fail", "misbind", "wait", "unknown", "unchecked"]
_HEADINGS = {
    "misbind": "would get wrong arguments",
    "unknown": "cannot be judged",
    "unchecked": "not checked",
}
_VALUES = re.compile(r"\(.*?\)(?=, (?:and the code|with another|of )| (?:has|is|cannot) |$)|\d+")


@dataclass
class Finding:
    """Calls of one function that the new code affects in the same way."""

    effect: Effect
    """They would ``pause``, ``fail``, or ``wait`` for a missing function. ``misbind``: arguments
    without names would reach other parameters. ``unknown``: they could not be checked.
    ``unchecked``: they are skipped or bring their own code, which is no problem."""
    function: str
    reason: str
    """The reason for the first call of the group."""
    count: int = 0
    examples: list[str] = field(default_factory=list)
    """The ids of the first 20 tasks, or ``schedule NAME``."""


@dataclass(repr=False)
class CheckReport:
    """The result of :func:`check`. It is true if there is no problem: ``assert check(...)``."""

    replayed: int = 0
    """The number of workflows that have begun."""
    bound: int = 0
    """The number of other tasks and of schedules."""
    not_known: Counter[str] = field(default_factory=Counter)
    """The cases that no check can judge, such as failed runs, counted. They are no problem."""
    _groups: dict[tuple[str, ...], Finding] = field(default_factory=dict)

    @property
    def findings(self) -> list[Finding]:
        """The problems, the most frequent first, and then the calls that were not checked."""
        return sorted(self._groups.values(), key=lambda x: (x.effect == "unchecked", -x.count))

    def _add(self, effect: Effect, function: str, reason: str, example: str) -> None:
        key: tuple[str, ...] = effect, function, _VALUES.sub("", reason)
        if key not in self._groups and len(self._groups) >= MAX_GROUPS:
            key, reason = key[:2], f"various reasons, such as: {reason}"
        group = self._groups.setdefault(key, Finding(effect, function, reason))
        group.count += 1
        group.examples += [example] * (group.count <= MAX_EXAMPLES)

    def __bool__(self) -> bool:
        return all(x.effect == "unchecked" for x in self._groups.values())

    def __repr__(self) -> str:
        lines = []
        for x in self.findings:
            heading = _HEADINGS.get(x.effect, f"would {x.effect}")
            lines += [f"{heading}: {x.count} x {x.function}", f"    {x.reason}"]
            lines.append(f"    {', '.join(x.examples[:3])}{', ...' * (x.count > 3)}")
        lines += [f"not known: {count} x {what}" for what, count in (+self.not_known).items()]
        problems = sum(x.count for x in self.findings if x.effect != "unchecked")
        lines.append(
            f"workflows replayed: {self.replayed}; other calls bound: {self.bound}; "
            f"problems: {problems or 'none'}"
        )
        return "\n".join(map(in_one_line, lines))
