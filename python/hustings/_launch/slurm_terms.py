"""Decides when a voter's job ends early, so that the voters do not wait in the queue together.

A chained job does not age in the queue, so each change of job costs a whole wait. No I/O here.
"""

from __future__ import annotations

import math
from collections.abc import Mapping
from typing import NamedTuple

_WAIT_RESERVE = 1.15
"""The next wait may be longer than the last one."""


class Times(NamedTuple):
    """How a job uses its time limit, in seconds."""

    margin: float
    """Reserved for the start of the node, and again for its exit."""
    grace: float
    """The node takes no more tasks this long before it must stop."""

    @classmethod
    def of(cls, limit: float) -> Times:
        """Return the times for a job with this limit."""
        return cls(min(max(limit / 20, 10.0), 60.0), min(limit / 10, 300.0))


class Term(NamedTuple):
    """The job of a voter that takes part now."""

    ends: float
    """When it must stop, in seconds since 1970."""
    length: float
    """The time for which a job can take part."""
    waited: float
    """How long the voter was away before it."""


def spare_voters(voters: int) -> int:
    """Return how many can be away while the others have a majority."""
    return (voters - 1) // 2


def early_end(name: str, terms: Mapping[str, Term], voters: int) -> float:
    """Return when this voter should leave, so that the ends are evenly spread; infinite unless it
    is the next to end, and the others can do without it."""
    order = sorted(terms, key=lambda x: (terms[x].ends, x))
    spare = spare_voters(voters)
    if order[:1] != [name] or voters - len(terms) >= spare or terms[name].ends == math.inf:
        return math.inf
    length, waited = terms[name].length, max(term.waited for term in terms.values())
    gap = max(length / voters, min(_WAIT_RESERVE * waited / spare, length / (voters - 1)))
    return min(terms[other].ends - gap * place for place, other in enumerate(order))


def can_replace(name: str, terms: Mapping[str, Term], voters: int, now: float) -> bool:
    """Return True if ending this voter's job now costs no majority that waiting would keep."""
    back = now + _WAIT_RESERVE * max((term.waited for term in terms.values()), default=0.0)
    staying = sum(other != name and term.ends > back for other, term in terms.items())
    return name in terms and (2 * staying > voters or not spare_voters(voters))
