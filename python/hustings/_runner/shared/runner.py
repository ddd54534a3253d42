"""The calls of this runner, and what it tells its node about them."""

from __future__ import annotations

import logging
import os
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from typing import Any

from ... import _core
from ..._base.attempt import Attempt
from .. import branches, coroutine, loading, messages, preemption, process, running
from ..interpreter import event_loop, output, process_state, programs
from ..leftovers import garbage, threads
from .call import Call
from .watch import Watch

MAX_THREADS = 256
"""For ``asyncio.to_thread``, whose usual few threads would make the calls wait for each other."""
_OVERDUE_S = 1.5
"""A call that goes on for so long after its end closes the runner for further calls."""


class Runner:
    """The unfinished calls, by the numbers of their runs."""

    def __init__(self) -> None:
        self.calls: dict[int, Call] = {}
        self.ending: dict[Call, float] = {}
        """The calls that should have ended, and since when."""
        self._line = _core.NodeLine()
        self.watch = Watch(self._line, self._check_ending)
        self._will_flush = self._is_open = False

    def start(self, fn: Any, payload: Any, attempt: Attempt, run: _core.SharedRun) -> None:
        """Begin a call. The event loop does not run meanwhile."""
        event_loop.use_standard_policy()  # the module of each function may install another
        if not self._is_open:
            self._open()
        call = self.calls[run.seq] = Call(self, run, attempt)
        call.begin(fn, payload)

    def end(self, call: Call) -> None:
        """Forget a call whose answer is queued."""
        del self.calls[call.seq]
        self.ending.pop(call, None)
        self.flush_soon()

    def flush_soon(self) -> None:
        """Send what this iteration of the loop queues, in one piece."""
        if not self._will_flush:
            self._will_flush = True
            self.loop.call_soon(self._flush, context=self.watch.context)
        if not self.calls and self._is_open:
            self._close()

    def _flush(self) -> None:
        self._will_flush = False
        if self._line.flush():
            self.loop.stop()
        garbage.collect_if_grown()

    def _open(self) -> None:
        self._is_open, self.loop = True, coroutine.open_loop(is_standard=True)
        branches.watch(self.loop)
        if getattr(self.loop, "_default_executor", None) is None:
            self.loop.set_default_executor(ThreadPoolExecutor(MAX_THREADS, "asyncio"))
        process.begin_work()
        self.watch.start(self.loop)

    def _close(self) -> None:
        """The next attempt may need the runner for itself."""
        self._is_open, preemption.attempt = False, None
        self.watch.stop()
        process_state.restore()
        if loading.finder is not None:
            loading.finder.copy.end_attempt()

    def _check_ending(self) -> None:
        """Only the end of the process ends a thread, or a coroutine that ignores a cancel."""
        now = self.watch.running_time()
        overdue = {call: now - at for call, at in self.ending.items() if now - at > _OVERDUE_S}
        if not overdue:
            return
        must_die = (
            len(overdue) == len(self.calls) or max(overdue.values()) > threads.SHARED_PATIENCE_S
        )
        self._line.spend(must_die)
        if must_die:
            for call in list(self.ending):
                call.give_up()
            self._line.flush()
            logging.shutdown()
            _core.end_descendants(os.getpid())
            os._exit(1)


def interrupt(seq: int, may_not_wait: bool) -> None:
    """End a call because its node says so."""
    if (call := _runner.calls.get(seq)) is not None:
        call.interrupt() if may_not_wait else call.cancel()


def others_run() -> bool:
    """Return True if there are other calls than that of the calling code."""
    return len(_runner.calls) > 1


def _begin_wait() -> Callable[..., None] | None:
    if (call := messages.shared_call()) is not None:
        return call.begin_wait()  # type: ignore[no-any-return]
    return None if running.in_process is not None else lambda *_: None


_runner = Runner()
start = _runner.start
output.install()
programs.install()
_core.on_shared_wait(_begin_wait)
_core.NodeLine.while_idle(coroutine.run_until_readable)
