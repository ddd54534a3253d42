"""Ends a cluster: on ``close``, at the end of its ``with`` block, and at the end of the script."""

from __future__ import annotations

import atexit
import contextlib
import math
import os
import re
import shlex
import sys
import threading
import time
import uuid
import weakref
from collections import Counter
from collections.abc import Callable
from typing import TYPE_CHECKING, Any

from .._base.warning import say
from .._client import current, interrupts
from .._client.callbacks import after_callbacks
from .._client.earlier_work import EarlierWork
from .._client.kept_tasks import MAX_KEPT, KeptTasks
from .._client.stream import Stream
from .._local.nodes import running_addresses
from .._local.supervisor import STATUS_TIMEOUT_S
from .._serialization import repeated
from ..errors import HustingsError, UnacceptedError
from .deployment import Deployment

if TYPE_CHECKING:
    from . import Cluster

MAX_PRINTED = 10_000
"""Ids printed at the end of a script."""
_POLL_S = 0.02
_BATCH = 1_000
_MAX_LISTED = 100_000
_STEP_RETRY = re.compile(r"it waits another \S+ s for retry ")
"""See ``core/scheduler/explain/suspension.rs``."""
_HELD = "it is held until"
"""See ``core/scheduler/explain/explanation.rs``."""
_LAST_LOOK_S = 1.0
"""Timeout of each request for the last state."""
_PATIENCE_S = 3.0
"""Wait at the end of a ``with`` after which a notice is printed. It doubles each time."""
_UNREAD_S = 5.0
"""A generator whose items nobody takes for so long at the end of a ``with`` is cancelled."""


class Shutdown:
    """Finishes or cancels a cluster's tasks, and then closes its client and its deployment."""

    def __init__(
        self, cluster: Cluster, deployment: Deployment, on_exit: str, close_timeout: float
    ) -> None:
        # A reference cycle would keep the nodes of a dropped group running.
        self._owner = weakref.ref(cluster)
        self._client = cluster._client
        self._deployment = deployment
        self._supervisor, self._data_dir = deployment.supervisor, deployment.data_dir
        self._on_exit, self._close_timeout = on_exit, close_timeout
        self._closing = threading.RLock()
        self._is_script_over = False
        self._is_interrupted = False
        self.cleanups: list[Callable[[], None]] = []
        """Called when the nodes have ended."""
        self.last_status: dict[str, Any] | None = None
        self.kept_tasks: KeptTasks | None = None
        """This and ``last_status`` are read just before the cluster's own nodes end."""

    @property
    def _cluster(self) -> Cluster:
        cluster = self._owner()
        assert cluster is not None, "callers keep a reference to the cluster"
        return cluster

    def keep_owner(self, cluster: Cluster) -> None:
        """The cluster lives on after the collector has cleared its weak references."""
        self._owner = weakref.ref(cluster)

    def report_refusals(self, *, last: bool = False) -> None:
        """Print the refused tasks whose futures nobody has read, where nothing can be raised."""
        try:
            self._client.flush(0.0, last=last)
        except UnacceptedError as rest:
            _say_all(rest)

    def _notify(self, text: str) -> None:
        say(f"cluster {self._cluster.name!r} {text}")

    def close(
        self, timeout: float | None = None, *, cancel: bool = False, reports: bool = False
    ) -> None:
        """Close the client and the deployment, once. ``cancel``: cancel the open futures.
        ``reports``: say if unfinished tasks end with the nodes."""
        if self._cluster._pid != os.getpid():
            return
        with self._closing:
            if not self._cluster._open:
                return
            is_interrupted = interrupts.is_handled(at_exit=self._is_script_over)
            if timeout is None:
                timeout = self._close_timeout
                if is_interrupted:
                    timeout = min(timeout, interrupts.PATIENCE_S)
            if is_interrupted and not (cancel or self._deployment.owns_nodes):
                self._report_running()
            self._finish_maps(timeout)
            self._cluster._open = False
            current.kept.discard(self._cluster)
            with current.lock:
                if current.open_clusters.get(self._cluster.name) is self._cluster:
                    del current.open_clusters[self._cluster.name]
            self._supervisor.stop()
            try:
                if self._deployment.owns_nodes:
                    self.keep_last_state()
                    if reports and self._on_exit != "cancel":
                        self._report("by close()", _count_accepted(self.last_status), "dropped")
                    self.download_deferred(timeout)
                else:
                    try:
                        self._flush_last(timeout)
                    finally:
                        self.download_deferred(timeout)
                self._cluster._report_cache()
            finally:
                try:
                    self._client.close(cancel)
                    repeated.release(self._client)
                finally:
                    self._deployment.close()
                    while self.cleanups:
                        self.cleanups.pop()()

    def _report_running(self) -> None:
        """Print how to end the tasks that outlast an interrupted script. No later script knows the
        name of their client."""
        if not self._client.pending():
            return
        name = self._cluster.client_name
        with contextlib.suppress(HustingsError, KeyboardInterrupt):  # it must still be closed
            if rows := self._cluster.tasks("assigned", _MAX_LISTED, _LAST_LOOK_S, client=name):
                self._notify(
                    f"goes on with {len(rows)} tasks of this client after Ctrl-C. They keep their "
                    "slots, so later calls may wait. End them with: "
                    f"hustings cancel --client {shlex.quote(name)} --kill"
                )

    def _finish_maps(self, timeout: float) -> None:
        """Wait for the maps that submit in chunks as they go, and report unfinished calls."""
        end = time.monotonic() + (0.0 if self._deployment.owns_nodes else timeout)
        feeders = [x for x in self._cluster._feeders if not x.is_cancelled]
        with contextlib.suppress(KeyboardInterrupt):  # the cluster must still be closed
            while any(x.ended < x.added for x in feeders) and time.monotonic() < end:
                time.sleep(_POLL_S)
        if (left := sum(x.added - x.ended for x in feeders)) and self._on_exit != "cancel":
            self._notify(
                f'closes with {left} unfinished calls of map(chunksize="auto"), which '
                "may never run; read its results first"
            )

    def download_deferred(self, timeout: float | None = None) -> None:
        """Download the results that were only passed on, so that their futures stay readable."""
        # `close` may be called in a `finally` block.
        is_interrupted = self._is_interrupted or interrupts.is_handled(at_exit=False)
        if self._is_script_over or is_interrupted:
            return
        own = self._supervisor.nodes
        if not own or running_addresses(own):
            self._client.download_deferred(self._close_timeout if timeout is None else timeout)

    def keep_last_state(self) -> None:
        """Read what a script may want to see after the nodes have ended."""
        own = self._supervisor.nodes
        running = running_addresses(own)
        if (own and not running) or self._is_script_over or not self._deployment.needs_last_state:
            return
        with contextlib.suppress(HustingsError):
            # Without a majority the client would search for a leader until its time is up.
            is_led = not own or self._supervisor.has_majority()
            self.last_status = self._client.status(None if is_led else running[0], _LAST_LOOK_S)
            if self.last_status["leader_ready"]:
                self.kept_tasks = KeptTasks(self._client.latest_tasks(MAX_KEPT, _LAST_LOOK_S))

    def _flush_last(self, timeout: float) -> None:
        try:
            self._client.flush(timeout, last=True)
        except KeyboardInterrupt:
            # The user must still learn which tasks were not accepted.
            self.report_refusals(last=True)
            raise

    def leave(self, error: BaseException | None) -> None:
        """Handle the end of a ``with`` block, which raised ``error`` if that is given."""
        self._is_interrupted = isinstance(error, KeyboardInterrupt)
        waits = self._on_exit != "cancel" and not self._is_interrupted
        self._leave(error, waits)
        if waits:
            # Closing has settled the futures that were left.
            self._wait_callbacks(self._close_timeout)

    def _wait_callbacks(self, limit_s: float) -> None:
        """Wait until the callbacks of the futures that are done by now have returned."""
        passed, began, patience = after_callbacks(), time.monotonic(), _PATIENCE_S
        while not passed.wait(_POLL_S) and (waited := time.monotonic() - began) < limit_s:
            if waited > patience:
                self._notify("waits for done callbacks. Ctrl-C ends the wait")
                patience *= 2

    def _leave(self, error: BaseException | None, waits: bool) -> None:
        if not self._deployment.owns_nodes:
            try:
                with contextlib.closing(self._cluster):
                    if waits:
                        self._wait_callbacks(self._close_timeout)  # they may submit
            except UnacceptedError as rest:
                if error is None:
                    raise
                # The caller shall see what ended the block.
                say(str(rest))
            return
        if self._on_exit == "cancel" or not self._cluster._open:
            return self._cluster.close()
        if error is not None and not (isinstance(error, SystemExit) and not error.code):
            return self.end(type(error).__name__)
        try:
            lost = self.finish()
        except BaseException as interrupt:
            self._is_interrupted = isinstance(interrupt, KeyboardInterrupt)
            self.end("Ctrl-C" if self._is_interrupted else repr(interrupt))
            raise
        try:
            if self._cluster._open and not lost:
                self._client.flush(0.0)
        finally:
            self.end(lost)

    def end(self, why: str) -> None:
        """Close at once. If ``why`` is not empty, print it with the number of unfinished tasks."""
        if why and self._cluster._open and self._cluster._pid == os.getpid():
            self._report(why, None, "cancelled")
        self.close(cancel=bool(why) and self._data_dir is None)

    def _report(self, why: str, unfinished: int | None, fate: str) -> None:
        """Print what becomes of the unfinished tasks; ``None``: ask the cluster how many."""
        # To leave a stream early is to cancel its task. Counted first, as some end meanwhile.
        streamed = sum(not future._is_done() for future in self._cluster._streamed)
        in_executors = 0
        if unfinished is None:
            in_executors, unfinished = self._count_in_executors(), _count_accepted(self._status())
        # A disk keeps only what the cluster has accepted.
        unsent = 0 if self._data_dir is None else self._client.unanswered()
        # The leader counts a task before its answer is here, so a sum could count that task twice.
        left = max(unfinished + unsent, self._client.pending()) + in_executors - streamed
        if counted := self._count_with_earlier():
            left = counted[0] + unsent - streamed
        fate = fate if self._data_dir is None else f"kept in {self._data_dir}"
        told = [f"{left - unsent} unfinished tasks are {fate}"] if left > unsent else []
        told += [f"{unsent} tasks were not accepted; submit them again"] if unsent else []
        if told:
            self._notify(f"ends ({why}): {'; '.join(told)}")

    def _count_with_earlier(self) -> tuple[int, int] | None:
        """See ``EarlierWork.count``; ``None`` if the plain counters do, or nobody leads."""
        earlier = self._cluster._earlier_work
        with contextlib.suppress(HustingsError):
            return earlier.count("", _LAST_LOOK_S) if earlier and earlier.is_joined else None
        return None

    def report_earlier_work(self) -> EarlierWork | None:
        """Print the unfinished tasks that an earlier run has left, if a leader lists them."""
        try:
            self._client.wait_leader(_PATIENCE_S)
            found = EarlierWork(self._client)
        except HustingsError:
            return None
        if text := found.describe(str(self._data_dir)):
            self._notify(text)
        return found

    def finish(self, limit_s: float = math.inf) -> str:
        """Wait for all tasks but the delayed ones, and for their done callbacks. Return the reason
        if the wait ends early."""
        self._supervisor.repair()
        began, cluster = time.monotonic(), self._cluster
        while True:
            cluster._has_submitted = False
            if reason := self._finish_tasks(began, limit_s):
                return reason
            self._wait_callbacks(began + limit_s - time.monotonic())
            if not (cluster._open and cluster._has_submitted):
                return ""
            if time.monotonic() - began >= limit_s:
                return f"after {limit_s:g} s"

    def _finish_tasks(self, began: float, limit_s: float) -> str:
        patience = time.monotonic() - began + _PATIENCE_S
        untouched: dict[Stream[Any], tuple[int, float]] = {}
        while self._cluster._open and ((left := self._unfinished()) != 0 or self._has_more()):
            now = time.monotonic()
            if reason := self._deployment.why_lost():
                return reason
            if now - began >= limit_s:
                return f"after {limit_s:g} s"
            self._close_unread(untouched, now)
            if now - began > patience:
                self._notify(f"ends when its tasks have: {self._describe(left)}")
                patience *= 2
            time.sleep(_POLL_S)
        try:
            return self._settle()
        except HustingsError as error:
            return str(error)

    def _status(self) -> dict[str, Any] | None:
        try:
            return self._client.status(None, STATUS_TIMEOUT_S)
        except HustingsError:
            return None

    def _count_in_executors(self) -> int:
        executors = sys.modules.get("hustings.executor")
        return executors.unsent(self._cluster) if executors else 0

    def _unfinished(self) -> int | None:
        """Count unfinished tasks and unsent calls, without delayed tasks. Return ``None`` if there
        is no leader."""
        here = self._client.unanswered() + self._count_in_executors()
        status = self._status()
        if status is None or not status["leader_ready"]:
            return None
        counts = status["counters"]
        later = counts["delayed"]
        left = int(here + _count_accepted(status) - later)
        # What still waits then, waits for held calls.
        is_idle = later and left == counts["blocked"]
        return 0 if is_idle and self._count_held() else left

    def _count_held(self) -> int:
        return (self._count_with_earlier() or (0, 0))[1]

    def _describe(self, left: int | None) -> str:
        """Summarize the unfinished tasks of a closing cluster."""
        with contextlib.suppress(HustingsError):
            if left is None:
                return f"nobody leads it now, {self._cluster.quorum}"
            rows = self._cluster.tasks("assigned", _BATCH) + self._cluster.tasks("pending", _BATCH)
            rows = [x for x in rows if _HELD not in (x["waits_for"] or "")]
            if rows:
                kinds = Counter(str(row["function"]) for row in rows).most_common(3)
                most = ", ".join(f"{count} of {name}" for name, count in kinds)
                first = self._cluster.why(rows[0]["task_id"])
                return f"{left} are left, {most}; the first one: {first}. Ctrl-C cancels them"
        if left is None:
            return "no node answers now. Ctrl-C cancels the tasks"
        return f"{left or 'some'} are left. Ctrl-C cancels them"

    def _close_unread(self, untouched: dict[Stream[Any], tuple[int, float]], now: float) -> None:
        """Close the streams without a reader, whose generators would wait for ever."""
        for stream in self._cluster._streams:
            count, since = untouched.get(stream, (-1, now))
            if stream.is_read() or stream.count != count:
                untouched[stream] = (stream.count, now)
            elif threading.active_count() == 1 or now - since > _UNREAD_S:
                stream.close()

    def _has_more(self) -> bool:
        """Called when no task is left to wait for."""
        with contextlib.suppress(HustingsError):
            if (earlier := self._cluster._earlier_work) is not None and earlier.finish():
                return True
        return self._cancel_delayed()

    def _cancel_delayed(self) -> bool:
        """Cancels the tasks that are delayed or suspended, unless a disk keeps them. Returns True
        if there were any: their cleanups may have to run."""
        with contextlib.suppress(HustingsError):
            if self._data_dir is None and (later := self._cluster.metrics()["delayed"]):
                rows = self._cluster.tasks("pending", _MAX_LISTED)
                # The retry of a step is waited for, like that of a task. It may just have begun.
                retries = any(_STEP_RETRY.match(x["waits_for"] or "") for x in rows)
                if retries or self._unfinished():
                    return True
                ids = [uuid.UUID(x["task_id"]).bytes for x in rows]
                for start in range(0, len(ids), _BATCH):
                    self._client.cancel(ids[start : start + _BATCH])
                self._notify(f"ends: {later} tasks delayed until later are cancelled")
                return True
        return False

    def _settle(self) -> str:
        """Wait until the outcomes of all finished tasks have reached their futures."""
        later = self._client.status()["counters"]["delayed"]
        held, earlier = later and self._count_held(), self._cluster._earlier_work
        later = max(0, later - held)
        if earlier is not None and held not in (0, earlier.held_before):
            self._notify(
                f"ends: {held} cached calls of an earlier run, which this run has not asked for, "
                f"are held in {self._data_dir}"
            )
        if later and self._data_dir is not None:
            self._notify(f"ends: {later} delayed tasks are kept in {self._data_dir}")
        end = time.monotonic() + self._deployment.delivery_s
        while self._client.pending() > later and time.monotonic() < end:
            time.sleep(_POLL_S / 10)
        return ""

    def end_with_script(self) -> None:
        """Close a cluster that is still open when the interpreter exits."""
        if self._cluster._pid != os.getpid():
            return
        self._is_script_over = True
        if self._deployment.owns_nodes:
            return self.end("" if self._on_exit == "cancel" else "with its script")
        try:
            self._cluster.close()
        except UnacceptedError as rest:
            _say_all(rest)


def _count_accepted(status: dict[str, Any] | None) -> int:
    """Count the unfinished tasks in a status; 0 without a leader."""
    if status is None or not status["leader_ready"]:
        return 0
    return int(status["counters"]["pending"] + status["counters"]["assigned"])


def _say_all(rest: UnacceptedError) -> None:
    """Print the unaccepted tasks where no exception can be raised."""
    ids = rest.task_ids[:MAX_PRINTED]
    more = len(rest.task_ids) - len(ids)
    say("\n  ".join([str(rest), *ids, *([f"... and {more} more"] if more else [])]))


@atexit.register
def _close_all() -> None:
    for cluster in dict.fromkeys([*current.open_clusters.values(), *current.kept.copy()]):
        cluster._end_with_script()


_closing_in = 0
"""The child process that closes its clusters at its end."""


def close_with_process() -> None:
    """Closes the clusters of a process that ``multiprocessing`` started: most of them end without
    what is registered by ``atexit``."""
    global _closing_in
    started = sys.modules.get("multiprocessing.process")
    if started is None or started.parent_process() is None or _closing_in == os.getpid():
        return
    from multiprocessing.util import Finalize

    _closing_in = os.getpid()
    Finalize(None, _close_all, exitpriority=1)
