"""Warns of settings that were changed and have no effect where they are given."""

from __future__ import annotations

import math
from collections.abc import Iterable, Iterator, Mapping
from fnmatch import fnmatchcase
from typing import NamedTuple

from .. import _core
from . import warning


class Rule(NamedTuple):
    """Settings without an effect, and why."""

    reason: str
    patterns: str
    """Names, separated by spaces; ``*`` stands for any text."""
    exceptions: str = ""

    def covers(self, name: str) -> bool:
        """Return True if the setting has no effect by this rule."""
        is_named = any(fnmatchcase(name, pattern) for pattern in self.patterns.split())
        return is_named and name not in self.exceptions.split()


OWN_SCORE = Rule("score_fn replaces the formula", "score.cpu score.memory score.uptime")
OWN_CLASSIC_SCORE = Rule("score_fn replaces the classic formula, with its jitter", "score.jitter")
PLAIN_OWN_SCORE = Rule("plain Raft elects without scores", "score_fn")
OWN_PLACEMENT = Rule("placement_fn replaces the policy", "placement")
OWN_STEALS = Rule(
    "steal_fn chooses the victim and the amount", "steal.batch steal.profit steal.random_victim"
)
NO_TASKS = Rule(
    "this simulation has no tasks; give tasks_per_s=",
    "steal.* placement assign_reach out_of_reach speculate fair_shares distances "
    "external_store limits.*",
    "limits.log_entries limits.log_bytes limits.disk_timeout_s",
)
ONE_CLIENT = Rule("this simulation has one client; give a list as workload=", "fair_shares")
ONE_PLACE = Rule(
    "all nodes of this simulation are at one place; give positions or distances",
    "steal.reach assign_reach out_of_reach",
)
_NOT_SIMULATED = " ".join(
    ["external_store", *(x["name"] for x in _core.knobs() if not x["is_simulated"])]
)
SIMULATION = Rule("a simulation has no runners, streams, steps or large values", _NOT_SIMULATED)
NO_SCRIPTS = Rule("no simulated node holds a leadership", "election.leadership_lease_s")
TASK_SIMULATION = Rule(
    "a TaskSimulation has no elections, log, runners or large values, and fails by churn=",
    "election.* score.* faults limits.log_* limits.message_bytes limits.disk_timeout_s "
    + _NOT_SIMULATED,
)


def switched_off(settings: Mapping[str, float | str]) -> Iterator[Rule]:
    """Yield the rules for settings that another setting switches off."""
    if settings["election.plain"]:
        ours = "election.rank_delay_s election.poll_patience_s election.handover_*"
        yield Rule("plain Raft has no ranks, polls or handovers by score", ours)
        yield Rule("plain Raft elects without scores", "score.* election.score_*")
    if not settings["election.handover_cooldown_s"]:
        yield Rule("election.handover_cooldown_s is 0", "election.handover_doublings")
    if not settings["steal.per_task"]:
        yield Rule("steal.per_task is 0", "steal.*", "steal.per_task")
    if not settings["steal.per_task"] and settings["assign_reach"] == math.inf:
        yield Rule("steal.per_task is 0 and assign_reach has no bound", "distances")
    if not settings["speculate"]:
        yield Rule("speculate is off", "limits.copies_ratio")
    if settings["assign_reach"] == math.inf:
        yield Rule("assign_reach has no bound", "out_of_reach")
    if not settings["limits.failures"]:
        yield Rule("limits.failures is 0", "limits.failure_* limits.argument_bytes")


def warn(changed: Iterable[str], *rules: Rule) -> None:
    """Warn once for each rule that covers some of the ``changed`` settings."""
    left = sorted(changed)
    for rule in rules:
        if names := [name for name in left if rule.covers(name)]:
            left = [name for name in left if name not in names]
            text = f"{', '.join(names)} {'has' if len(names) == 1 else 'have'} no effect"
            warning.warn(f"{text}: {rule.reason}")
