"""Finds the ``finally`` blocks of a function in its bytecode, since its source may be missing."""

from __future__ import annotations

import dis
import functools
import itertools
from types import CodeType

_ENDS = ("RERAISE", "RETURN_VALUE", "RETURN_CONST", "RAISE_VARARGS")
_GOTOS = ("JUMP_FORWARD", "JUMP_BACKWARD", "JUMP_ABSOLUTE")
_BORDERS = ("PUSH_EXC_INFO", "POP_EXCEPT", "COPY")
"""These begin and end a handler, so the table of exceptions has them in the surrounding block."""
_CATCHES = ("CHECK_EXC_MATCH", "CHECK_EG_MATCH", "JUMP_IF_NOT_EXC_MATCH", "WITH_EXCEPT_START")


@functools.lru_cache(maxsize=1_024)
def finally_lines(code: CodeType) -> set[int]:
    """Return their lines. The compiler copies each block into a handler that catches nothing."""
    bytecode = dis.Bytecode(code)
    steps = {x.offset: x for x in bytecode}
    after = dict(itertools.pairwise(steps))
    table = getattr(bytecode, "exception_entries", ())
    handlers = {at: x.target for x in table for at in range(x.start, x.end)}
    starts = {after[at] for at, x in steps.items() if x.opname == "PUSH_EXC_INFO"}
    # Python 3.10 has instructions instead of that table.
    starts |= {x.argval for x in steps.values() if x.opname.startswith("SETUP_") and x.arg}
    starts = {at for at in starts if steps[at].opname != "END_ASYNC_FOR"}

    def inside_of(start: int) -> set[int]:
        found, waiting = set(), [(start, 0)]
        while waiting:
            at, depth = waiting.pop()
            name = steps[at].opname
            depth += (at in starts) - (name == "POP_EXCEPT")
            if (depth == 1 and name in _CATCHES) or (at == start and name == "POP_TOP"):
                return set()
            if depth and at not in found:
                found.add(at)
                following = [None if name.startswith(_ENDS + _GOTOS) else after.get(at)]
                following += [steps[at].argval] * (steps[at].opcode in dis.hasjrel + dis.hasjabs)
                following += [handlers.get(at)] * (name not in _BORDERS)
                waiting += [(x, depth) for x in following if x is not None]
        return found

    inside = {at for start in starts for at in inside_of(start)}
    return {x for first, end, x in code.co_lines() if x and inside.intersection(range(first, end))}
