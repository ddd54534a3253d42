"""Globals that a function fills at its first call, with something that cannot be pickled."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Any

from ..._inspect.digests.hashing import whole
from ..state.ledger import ledger
from ..state.reads import Reads, entries_in
from ..state.values import SIMPLE


def first_value(name: str, value: Any, code: Iterable[Any]) -> tuple[Any, ...] | None:
    """Return the value for a runner that lacks such a global, in a tuple; an empty one if it must
    stay undefined. Return ``None`` if neither ``code`` nor an initializer fills the global."""
    reads, place = Reads(entries_in(code)), ("__main__", name)
    is_initialized = place in ledger.initialized
    if type(value) is dict and (reads.writes(place) or is_initialized):
        rest = {key: x for key, x in value.items() if whole(x)[1] is not None}
        if SIMPLE.issuperset(map(type, [*rest, *rest.values()])):
            return (rest,)
    if place in reads.assigned or is_initialized:
        return () if {"NameError", "globals"} & reads.words else (None,)
    return None
