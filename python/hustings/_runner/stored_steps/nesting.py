"""Measures how deeply a call is nested in the task's code, which tells nested handlers apart.

Line numbers would do that too, but they change with every edit of the function.
"""

from __future__ import annotations

import dis
import functools
import itertools
import sys
import traceback
from types import CodeType, FrameType


def depth() -> int:
    """Return the number of the task's functions and ``try`` blocks around the current call."""
    frames = (frame for frame, _ in traceback.walk_stack(sys._getframe()))
    own = itertools.takewhile(_is_users, itertools.dropwhile(_is_machinery, frames))
    return sum(1 + _count_blocks(frame.f_code, frame.f_lasti) for frame in own)


def _is_machinery(frame: FrameType) -> bool:
    return str(frame.f_globals.get("__name__")).startswith(("hustings.", "asyncio."))


def _is_users(frame: FrameType) -> bool:
    return not _is_machinery(frame)


@functools.lru_cache(maxsize=1_024)
def _count_blocks(code: CodeType, offset: int) -> int:
    """Return how many handlers an exception at this instruction would pass."""
    bytecode = dis.Bytecode(code)
    table = getattr(bytecode, "exception_entries", None)
    if table is None:  # Python 3.10
        return sum(
            x.opname.startswith("SETUP_") and x.offset < offset < (x.argval or 0) for x in bytecode
        )
    passed: set[int] = set()
    while offset not in passed:
        passed.add(offset)
        offset = next((x.target for x in table if x.start <= offset < x.end), offset)
    return len(passed) - 1
