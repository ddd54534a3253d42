"""Replays saved workflows against the code of this process, and binds the arguments of other
calls."""

from __future__ import annotations

import contextlib
import functools
import itertools
import os
import time
from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Sequence
from fnmatch import fnmatchcase
from typing import Any

from .. import _core
from .._base import around
from .._base.attempt import Attempt
from .._base.durations import MAX_S, Duration, as_seconds
from .._client.registry import check_modules, import_tasks
from .._client.selection import MAX_LISTED
from .._client.submission import BaseCluster
from .._inspect.modules import place_of
from .._inspect.names import WORKFLOW_MARK, find, unwrap
from .._inspect.parameters import parameters_of, rebind, target_of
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
from ..errors import ConfigError
from . import journal_files
from .inline_cluster import InlineCluster
from .report import CheckReport, Effect

REQUEST_TIMEOUT_S = 60.0
_CALLS_PER_CLUSTER = 256
"""An inline cluster holds the futures of all children, so it is replaced."""
_OWN_CODE = "its code travels with it"
"""As in ``src/python/saved_calls.rs``."""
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
        elif (name not in self._functions and is_sent) or gap == _OWN_CODE:
            verdict = "unchecked", _OWN_CODE
        elif name not in self._functions:
            verdict = "wait", "this code lacks the function; if other nodes run it, use --skip"
        elif gap:
            verdict = "unknown", f"{gap}; check it yourself, and use --skip"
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
        bind = functools.partial(self._bind, stored.signatures, fn, payload, attempt)
        self.report.not_known["a signal that its task has not read"] += stored.unread_signals
        if not stored.journal()[0]:
            self.report.bound += 1
            return host.call_as(attempt, bind)
        self.report.replayed += 1
        self.report.not_known["the code of a workflow after its last recorded call"] += 1
        replay = functools.partial(_replay, fn, payload, attempt, StoredLog(stored, stored), bind)
        context, late = variables.for_attempt(scope.Scope(False)), _TimeIsUp()
        began, verdict = time.monotonic(), None
        with contextlib.suppress(_TimeIsUp):
            verdict = context.run(
                host.call_as, attempt, call_within, self._timeout, replay, late, None
            )
        if time.monotonic() - began < self._timeout:
            return verdict
        return "unknown", f"its replay takes more than {self._timeout:g} s{place_of(late)}"

    def _bind(self, signatures: list[str], fn: Any, payload: Any, attempt: Attempt) -> Verdict:
        """Compare the arguments with the function; without names, also with the ``signatures`` of
        the nodes."""
        try:
            args, kwargs = execution.decode_arguments(fn, payload, attempt)
            if attempt.unbuilt is not None:
                raise attempt.unbuilt
            target = target_of(fn)
            signature_of(target, follow_wrapped=False).bind(*args, **kwargs)
            signature_of(target).bind_partial(*args, **kwargs)  # a decorator may add arguments
        except Exception as error:
            return "fail", f"its arguments do not fit: {error}"
        if args and not (signatures or attempt.parameters):
            self.report.not_known["the order of parameters that no node has registered"] += 1
        call = list(range(len(args))), dict.fromkeys(kwargs)
        for former in () if attempt.parameters else signatures:
            with contextlib.suppress(TypeError):
                if rebind(former, fn, *call) == call:
                    continue
            return "misbind", f"the nodes have {former}, and this code has {parameters_of(fn)}"
        # A decorator may convert them.
        reason = not hasattr(target, "__wrapped__") and typed.unbuilt_argument(target, args, kwargs)
        return ("fail", reason) if reason else None

    def count_failed(self, functions: Iterable[str], skip: Sequence[str]) -> None:
        """``functions``: that of each failed task that was not run again."""
        for name, count in Counter(functions).items():
            fn = unwrap(find(self._functions[name])) if name in self._functions else None
            if hasattr(fn, WORKFLOW_MARK) and not any(fnmatchcase(name, x) for x in skip):
                self.report.not_known[f"a failed run of {name}, if it is resumed"] += count


def _replay(
    fn: Any, payload: Any, attempt: Attempt, log: StoredLog, bind: Callable[[], Verdict]
) -> Verdict:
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
    if verdict := bind():
        return verdict
    for child in run.stored_children:
        is_unread = log.state(child.place.key) == "child" and child._is_settled()
        if is_unread and (misfit := child.find_misfit()):
            return "pause", misfit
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
    source: BaseCluster | str | os.PathLike[str],
    tasks: Sequence[str],
    *,
    skip: Sequence[str],
    allow_pickle: bool,
    replay_timeout: Duration,
    save: str | None = None,
) -> CheckReport:
    """See ``hustings.testing.check``. ``save``: a file for the calls of a cluster."""
    if not (timeout := as_seconds("replay_timeout", replay_timeout)) > 0:
        raise ConfigError(f"replay_timeout={replay_timeout!r}: give more than 0")
    rest: Iterator[bytes]
    if isinstance(source, BaseCluster):
        rest = iter(source._client.saved_calls(REQUEST_TIMEOUT_S))
        allow_pickle |= source._allow_pickle
    else:
        rest = journal_files.read(source)
    if save:
        journal_files.write(save, rest)
        rest = journal_files.read(save)
    skip = [skip] if isinstance(skip, str) else skip
    state = _Check(tasks, allow_pickle, min(timeout, MAX_S))
    if isinstance(source, BaseCluster) and not isinstance(source, InlineCluster):
        rows = source._client.failed({}, MAX_LISTED, False, REQUEST_TIMEOUT_S)[0]
        state.count_failed((x["function"] for x in rows if not x["retried_as"]), skip)
    with event_loop.set_aside(), contextlib.closing(state.values):
        for first in rest:
            with _Empty(allow_pickle) as empty:
                for saved in itertools.chain([first], itertools.islice(rest, _CALLS_PER_CLUSTER)):
                    state.add(empty, saved, skip)
    return state.report


class _Empty(InlineCluster):
    """The current cluster during a replay. It runs nothing."""

    def __init__(self, allow_pickle: bool) -> None:
        self._begin({}, allow_pickle)

    def _run(self) -> None:
        return
