"""Makes the tasks and timers that a workflow creates with asyncio the same in each replay."""

from __future__ import annotations

import asyncio
import contextlib
import contextvars
import functools
import socket
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from typing import Any

from ..._inspect.objects import name_of
from ..interpreter import event_loop
from ..leftovers import scope
from . import frames, steps
from .places import Branch, Place
from .run import Run

_SETTLING_S = 2.0
"""How long the next end waits for a coroutine that does I/O outside of steps."""


class BranchTask(asyncio.Task[Any]):
    """A task of the workflow's own code."""

    def __init__(self, hooks: Hooks, branch: Branch, coroutine: Any, **options: Any) -> None:
        self.hooks, self.branch, self.was_cancelled = hooks, branch, False
        self.wait: tuple[Run, bytes] | None = None
        """Set if it consists of a ``ctx.wait_for`` whose signal is in ``Run.unread``."""
        self._hash = int.from_bytes(branch.identity[:6], "big")
        super().__init__(coroutine, **options)

    def __hash__(self) -> int:
        # `asyncio.wait` returns sets, whose order must not depend on addresses.
        return self._hash

    def cancel(self, msg: Any = None) -> bool:
        """Like ``cancelling()``, which Python 3.10 lacks, this notes the request."""
        self.was_cancelled = True
        if self.wait is not None:
            self.wait[0].unread[self.wait[1]] = True
        return super().cancel(msg)

    def result(self) -> Any:
        """Return its value."""
        self._note_read()
        return super().result()

    def __await__(self) -> Any:
        self._note_read()
        return super().__await__()

    def _note_read(self) -> None:
        if self.wait is not None:
            self.wait[0].unread.pop(self.wait[1], None)
        self.wait = None

    def is_cancelling(self) -> bool:
        """Return True if it is handling its cancellation."""
        return bool(getattr(self, "cancelling", lambda: self.was_cancelled)())


class Timer(asyncio.TimerHandle):
    """A timer that only the journal fires. It is recorded when due, or before a suspension."""

    place: Place
    is_sleep: bool
    timers: dict[bytes, Timer]

    def cancel(self) -> None:
        """Forget it."""
        self.timers.pop(self.place.key, None)
        super().cancel()

    def fire(self) -> None:
        """Call its callback."""
        del self.timers[self.place.key]
        # anyio reads the clock again, and that of a replay has only just started.
        loop = asyncio.get_running_loop()
        with event_loop.replacing(loop, time=functools.partial(max, loop.time(), self.when())):
            self._run()


class Hooks:
    """The tasks and timers of one attempt. Those of steps and libraries stay as they are."""

    def __init__(self, run: Run, package: str, wake: Callable[..., None]) -> None:
        self._run, self._package, self._wake = run, package, wake
        self._loop = asyncio.get_running_loop()
        self._scope = scope.current.get()
        self.tasks: dict[BranchTask, None] = {}
        self.timers: dict[bytes, Timer] = {}
        self.scheduled = 0
        """The number of its callbacks so far. Other workflows may keep the loop busy."""
        self._active: dict[BranchTask, float] = {}
        """Tasks that have run since they last waited for the workflow, and since when."""

    @contextlib.contextmanager
    def installed(self) -> Iterator[None]:
        """Have the running loop use them."""
        event_loop.order_as_completed(BranchTask)
        self._outer = vars(self._loop).get("_hustings_hooks") or _Dispatcher(self._loop)
        self._outer.users.add(self)
        _current.set(self)
        try:
            yield
        finally:
            self._outer.leave(self)

    def start(self, branch: Branch, coroutine: Any, **options: Any) -> BranchTask:
        """Create a task of the workflow."""
        task = BranchTask(self, branch, coroutine, loop=self._loop, **options)
        self.tasks[task] = None
        task.add_done_callback(self._forget)
        return task

    def _forget(self, task: BranchTask) -> None:
        del self.tasks[task]
        if self._run.is_stopped and not task.cancelled():
            task.exception()  # or asyncio logs the suspension as an error that nobody has seen

    def _start_thread(self, executor: Any, fn: Callable[..., Any], *args: Any) -> Any:
        step = steps.current(self._run)
        # A lookup of a name has no effect that could come late.
        is_watched = (
            isinstance(executor, ThreadPoolExecutor | None) and fn is not socket.getaddrinfo
        )
        if step is None or not is_watched:
            return self._outer.run_in_executor(executor, fn, *args)

        def call() -> Any:
            step.scope.threads.add(call)
            try:
                return fn(*args)
            finally:
                step.scope.threads.discard(call)

        return self._outer.run_in_executor(executor, contextvars.copy_context().run, call)

    def are_idle(self) -> bool:
        """Return True if only the journal can make the workflow continue."""
        return all(
            frames.waits_for_workflow(task, self._package)
            and not frames.waits_for_others(task, self._scope)
            for task in self.tasks
        )

    def have_settled(self) -> bool:
        """Return False while a task is on its way to its next call, as when it opens a connection.
        Other tasks would overtake it in a replay, where their steps take no time."""
        for task in list(self._active):
            if task.done() or frames.waits_for_workflow(task, self._package):
                del self._active[task]
        return all(self._loop.time() - since > _SETTLING_S for since in self._active.values())

    def has_active(self) -> bool:
        """Return True if some task can continue without the journal."""
        return not self.have_settled() or bool(self._active)

    def _branch(self) -> Branch | None:
        task = asyncio.current_task(self._loop)
        # What an import or a `per_runner` function starts belongs to the runner.
        is_own = (
            task in self.tasks
            and steps.current(self._run) is None
            and scope.current.get() is self._scope
        )
        return task.branch if is_own and isinstance(task, BranchTask) else None

    def _create_task(self, loop: Any, coroutine: Any, /, **options: Any) -> asyncio.Task[Any]:
        if (parent := self._branch()) is None:
            outer: asyncio.Task[Any] = self._outer.create_task(loop, coroutine, **options)
            return outer
        # The names of our own coroutines and of asyncio's may change with a release.
        frame = getattr(coroutine, "cr_frame", None)
        is_ours = frame is None or str(frame.f_globals.get("__name__")).startswith(
            ("hustings.", "asyncio.")
        )
        branch = parent.fork("" if is_ours else name_of(coroutine))
        branch.handled = self._run.handled(parent)
        branch.is_cleaning_up = parent.is_cleaning_up or frames.is_cleaning_up()
        options.pop("eager_start", None)
        return self.start(branch, coroutine, **options)

    def _create_timer(
        self, when: float, callback: Any, *args: Any, context: Any = None
    ) -> asyncio.TimerHandle:
        if (
            self._branch() is None
            or self._run.is_stopped
            or frames.is_library(frames.stack(), self._package)
        ):
            return self._outer.call_at(when, callback, *args, context=context)
        timer = Timer(when, callback, args, self._loop, context)
        timer.is_sleep = name_of(callback) == "_set_result_unless_cancelled"
        timer.place = self._run.reach_optional("asyncio.sleep" if timer.is_sleep else "timer")
        timer.place.is_protected = timer.is_sleep and self._run.protects(
            timer.place.branch, "sleep"
        )
        timer.timers, self.timers[timer.place.key] = self.timers, timer
        self._wake()
        return timer


class _Dispatcher:
    """Passes the calls of an event loop to the hooks of the workflow that makes them."""

    def __init__(self, loop: asyncio.AbstractEventLoop) -> None:
        self._loop, self.users = loop, set[Hooks]()
        self.call_at, self.run_in_executor = loop.call_at, loop.run_in_executor
        self.create_task: Any = loop.get_task_factory()
        self._call_soon = loop.call_soon
        own = {
            "_hustings_hooks": self,
            "call_soon": self._note_scheduled,
            "call_at": functools.partial(self._pass, Hooks._create_timer, self.call_at),
            "run_in_executor": functools.partial(
                self._pass, Hooks._start_thread, self.run_in_executor
            ),
        }
        self._replaced = contextlib.ExitStack()
        self._replaced.enter_context(event_loop.replacing(loop, **own))
        loop.set_task_factory(functools.partial(self._pass, Hooks._create_task, self.create_task))

    def leave(self, hooks: Hooks) -> None:
        """Restore the loop after its last workflow."""
        self.users.discard(hooks)
        if not self.users:
            self._replaced.close()
            self._loop.set_task_factory(self.create_task)

    def _pass(self, hook: Any, original: Any, /, *args: Any, **kwargs: Any) -> Any:
        hooks = _current.get()
        return hook(hooks, *args, **kwargs) if hooks in self.users else original(*args, **kwargs)

    def _note_scheduled(self, callback: Any, *args: Any, context: Any = None) -> asyncio.Handle:
        hooks = _current.get() if context is None else context.get(_current)
        if isinstance(task := getattr(callback, "__self__", None), BranchTask):
            hooks = task.hooks
            hooks._active.setdefault(task, self._loop.time())
        if hooks is not None:
            hooks.scheduled += 1
        return self._call_soon(callback, *args, context=context)


_current: contextvars.ContextVar[Hooks | None] = contextvars.ContextVar(
    "hustings_hooks", default=None
)
