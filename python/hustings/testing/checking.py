"""Replays saved workflows against the code of this process, and binds the arguments of other
calls."""

from __future__ import annotations

import contextlib
import functools
import itertools
import time
from collections.abc import Iterable, Sequence
from fnmatch import fnmatchcase
from typing import Any

from .. import _core
from .._base import around
from .._base.attempt import Attempt
from .._client.registry import check_modules, import_tasks
from .._inspect.modules import place_of
from .._inspect.names import find, unwrap
from .._inspect.signatures import signature_of
from .._runner import execution
from .._runner.inline import InlineHost
from .._runner.interpreter import event_loop
from .._runner.leftovers import scope, variables
from .._runner.per_runner import Values
from .._runner.workflow import attempt as workflow_attempt
from .._runner.workflow.api import Workflow
from .._runner.workflow.log import EndOfJournal, StoredLog
from .._runner.workflow.step_timeout import call_within
from .._serialization import typed
from .inline_cluster import InlineCluster
from .report import CheckReport, Effect

_CALLS_PER_CLUSTER = 256
"""An inline cluster holds the futures of all children, so it is replaced."""
Verdict = tuple[Effect, str] | None


class _TimeIsUp(BaseException):
    """It is no ``Exception``, so that handlers let it pass."""


class _Replaying(InlineHost):
    """Its cluster has not assigned the attempt, so it cannot cancel it."""

    def is_cancelled(self, fencing_token: int, /) -> bool:
        return False


class _Check:
    def __init__(self, tasks: Sequence[str], allow_pickle: bool, timeout: float) -> None:
        self._functions = import_tasks(check_modules(tasks))
        self._allow_pickle, self._timeout = allow_pickle, timeout
        self.values, self.report = Values(), CheckReport()

    def add(self, cluster: InlineCluster, saved: bytes, skip: Sequence[str]) -> None:
        stored = cluster._client.load_call(saved)
        task_id, name, schedule, gap, is_sent = stored.heading()
        verdict: Verdict
        if any(fnmatchcase(name, pattern) for pattern in skip):
            verdict = "unchecked", "it is skipped"
        elif name not in self._functions and is_sent:
            verdict = "unchecked", "its code travels with it"
        elif name not in self._functions:
            verdict = "wait", "this code lacks the function; if other nodes run it, use --skip"
        elif gap:
            verdict = "unchecked", gap
        else:
            verdict = self._judge(cluster, stored, unwrap(find(self._functions[name])))
        if verdict is not None:
            example = f"schedule {schedule}" if schedule else task_id
            self.report._add(verdict[0], name, verdict[1], example)

    def _judge(self, cluster: InlineCluster, stored: _core.StoredTask, fn: Any) -> Verdict:
        payload, attempt = stored.call()
        if attempt.codec == "pickle" and not self._allow_pickle:
            return "unknown", "it is pickled; give --allow-pickle (allow_pickle=True)"
        host = attempt.host = _Replaying(cluster, lambda: fn)
        host.values, host.fakes, attempt.started_at = self.values, None, time.time()
        if not stored.journal()[0]:
            self.report.bound += 1
            reason = host.call_as(attempt, _bind, fn, payload, attempt)
            return ("fail", reason) if reason else None
        self.report.replayed += 1
        replay = functools.partial(_replay, fn, payload, attempt, StoredLog(stored, stored))
        context, late = variables.for_attempt(scope.Scope(False)), _TimeIsUp()
        began, verdict = time.monotonic(), None
        with contextlib.suppress(_TimeIsUp):
            verdict = context.run(
                host.call_as, attempt, call_within, self._timeout, replay, late, None
            )
        if time.monotonic() - began < self._timeout:
            return verdict
        return "unknown", f"its replay takes more than {self._timeout:g} s{place_of(late)}"


def _bind(fn: Any, payload: Any, attempt: Attempt) -> str:
    """Return why the function cannot take the arguments, if it cannot."""
    try:
        args, kwargs = execution.decode_arguments(fn, payload, attempt)
        if attempt.unbuilt is not None:
            raise attempt.unbuilt
        target = getattr(fn, "_hustings_target", fn)
        signature_of(target, follow_wrapped=False).bind(*args, **kwargs)
        signature_of(target).bind_partial(*args, **kwargs)  # a decorator may add arguments
    except Exception as error:
        return f"its arguments do not fit: {error}"
    # A decorator may convert them.
    return "" if hasattr(target, "__wrapped__") else typed.unbuilt_argument(target, args, kwargs)


def _replay(fn: Any, payload: Any, attempt: Attempt, log: StoredLog) -> Verdict:
    arguments = functools.partial(execution.decode_arguments, fn, payload, attempt)
    try:
        first = arguments()
    except Exception as error:
        return "fail", f"its arguments cannot be read: {error!r:.300}"
    raised: BaseException | None = None
    try:
        around.call(
            around.work_of(attempt), workflow_attempt.replay, attempt, log, fn, first, arguments
        )
    except KeyboardInterrupt:
        raise
    except BaseException as error:
        raised = error
    workflow = attempt.journal
    if not isinstance(workflow, Workflow) or workflow.awaits_hooks:
        return "unknown", f"a hook has raised {raised!r:.300}"
    run = workflow.run
    raised = run.error if run.is_stopped else raised
    workflow.close_unawaited()
    if run.difference:
        return "pause", run.difference
    if reason := _bind(fn, payload, attempt):
        return "fail", reason
    # After a recorded failure or a cancellation, the old code would end in the same way.
    is_expected = (
        raised is None or run.failures.has_seen(raised) or execution.is_cancellation(raised)
    )
    if raised is not None and not (is_expected or isinstance(raised, EndOfJournal)):
        return "fail", f"it raises {raised!r:.300}{place_of(raised)}"
    for key in run.unreached_optional:
        if key == run.main.key_for(f"patch {(name := log.entries[key].name)}"):
            return (
                "unchecked",
                f"it took the patch {name!r}, which is gone: its new branch must stay",
            )
    return None


def check(
    calls: Iterable[bytes],
    tasks: Sequence[str],
    *,
    allow_pickle: bool,
    timeout: float,
    skip: Sequence[str],
) -> CheckReport:
    """See ``hustings.testing.check``."""
    state, rest = _Check(tasks, allow_pickle, timeout), iter(calls)
    with event_loop.set_aside(), contextlib.closing(state.values):
        for first in rest:
            with _Empty(allow_pickle) as cluster:
                for saved in itertools.chain([first], itertools.islice(rest, _CALLS_PER_CLUSTER)):
                    state.add(cluster, saved, skip)
    return state.report


class _Empty(InlineCluster):
    """The current cluster during a replay. It runs nothing."""

    def __init__(self, allow_pickle: bool) -> None:
        self._begin({}, allow_pickle)

    def _run(self) -> None:
        return
