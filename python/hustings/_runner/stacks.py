"""Reads the frames of a running attempt, on a thread that ``src/python/stacks.rs`` starts."""

from __future__ import annotations

import linecache
import sys
import threading
import time
from time import sleep  # before gevent replaces it
from traceback import walk_stack
from types import FrameType
from typing import Any

from . import coroutine

Line = tuple[str, int, str, str]
"""File, line, function and source."""
_Places = list[tuple[FrameType, int]]

_MAX_COROUTINES = 20
_SAMPLE_SWITCH_S = 0.000_2


def read(thread: int, seq: int | None, is_sample: bool) -> list[tuple[str, list[Line]]]:
    """Return the stack of the attempt in this thread, and then the others that it may wait for.
    ``seq`` is the number of its run; ``None`` in a node's process, whose threads are unrelated."""
    if is_sample:
        _wait_for_random_moment()
    # Reading a source lets the task continue, so all lines are noted first.
    threads = {ident: [*walk_stack(x)][::-1] for ident, x in sys._current_frames().items()}
    names = {x.ident: x.name for x in threading.enumerate()}
    found = _of_attempt(thread, seq, threads.pop(thread, []))
    for ident, places in threads.items() if seq is not None else ():
        name = names.get(ident, f"{ident:#x}")
        is_ours = name.startswith("hustings") or places[0][0].f_code is read.__code__
        # A pool's threads wait for work in this function.
        if not is_ours and places[-1][0].f_code.co_name != "_worker" and _belongs_to(seq, places):
            found.append((f"thread {name}", places))
    return [(name, [_line(*place) for place in places]) for name, places in found]


def _belongs_to(seq: int | None, places: _Places) -> bool:
    """Return False if a thread works for another call of a shared runner."""
    call = getattr(_variable(places, "_call_in", "scope"), "call", None)
    return call is None or bool(call.seq == seq)


def _variable(places: _Places, function: str, name: str) -> Any:
    """Return a variable of a running function of asyncio or of this package."""
    frames = (x for x, _ in places[::-1] if x.f_code.co_name == function and _is_ours(x))
    return next((x.f_locals.get(name) for x in frames), None)


def _wait_for_random_moment() -> None:
    """With the usual interval, this thread would mostly get the lock where the task does I/O."""
    interval = sys.getswitchinterval()
    sys.setswitchinterval(min(interval, _SAMPLE_SWITCH_S))
    sleep(time.perf_counter_ns() // 1000 % 97 / 20_000)
    sys.setswitchinterval(interval)


def _of_attempt(thread: int, seq: int | None, of_thread: _Places) -> list[tuple[str, _Places]]:
    shared = getattr(sys.modules.get(f"{__package__}.shared.runner"), "_runner", None)
    call = None if shared is None else shared.calls.get(seq)
    tasks = coroutine.tasks_in(thread) if call is None else call.tasks()
    if not tasks:
        loop = _variable(of_thread, "run_forever", "self")  # that of its own `asyncio.run`
        own = [] if loop is None or shared else list(sys.modules["asyncio"].all_tasks(loop))
        return [("thread", of_thread)] + [
            ("coroutine", _awaited(x.get_coro())) for x in own[:_MAX_COROUTINES]
        ]
    running = sys.modules["asyncio"].current_task(tasks[0].get_loop())
    waiting = [_awaited(x.get_coro()) for x in tasks[:_MAX_COROUTINES] if x is not running]
    found = [("coroutine", x) for x in waiting if not all(_is_ours(frame) for frame, _ in x)]
    if running in tasks or not found:
        return [("coroutine", of_thread), *found]
    return (
        found if running is None else [*found, ("other call, which has the event loop", of_thread)]
    )


def _is_ours(frame: FrameType) -> bool:
    return str(frame.f_globals.get("__name__")).startswith(("hustings._", "asyncio."))


def _awaited(waiter: Any) -> _Places:
    return [(frame, frame.f_lineno) for frame in coroutine.frames_of(waiter)]


def _line(frame: FrameType, line: int | None) -> Line:
    code = frame.f_code
    line = line or code.co_firstlineno  # some instructions have none
    source = linecache.getline(code.co_filename, line, frame.f_globals).strip()
    return code.co_filename.encode(errors="replace").decode(), line, code.co_name, source
