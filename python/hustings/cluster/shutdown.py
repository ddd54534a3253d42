"""Ends a cluster: on ``close``, at the end of its ``with`` block, and at the end of the script."""

from __future__ import annotations

import contextlib
import math
import os
import shlex
import sys
import threading
import time
import weakref
from collections.abc import Callable
from typing import TYPE_CHECKING, Any

from .._base.warning import say
from .._client import current, interrupts, script_end
from .._client.callbacks import after_callbacks
from .._client.earlier_work import EarlierWork
from .._client.kept_tasks import MAX_KEPT, KeptTasks
from .._client.selection import MAX_LISTED
from .._client.stream import Stream
from .._local.nodes import running_addresses
from .._local.supervisor import STATUS_TIMEOUT_S
from .._serialization import repeated
from ..errors import DroppedTasksError, HustingsError, UnacceptedError
from .deployment import Deployment
from .later_work import DUE_S, LaterWork, name_functions, without_schedules
from .stuck_work import StuckWork

if TYPE_CHECKING:
    from . import Cluster

_POLL_S = 0.02
_BATCH = 1_000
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
        self._later, self._stuck = LaterWork(self._client), StuckWork(self._client)
        self._counters: dict[str, int] = {}
        """The counters that ``_unfinished`` has read last."""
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
        """Report the refused tasks whose futures nobody has read, where nothing can be raised."""
        try:
            self._client.flush(0.0, last=last)
            return
        except UnacceptedError as refused:
            error = refused
        script_end.fail(error)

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
            unsent = self._send_held_calls(0.0 if self._deployment.owns_nodes else timeout)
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
                        unfinished = _count_accepted(self.last_status)
                        self._report("by close()", unfinished, "dropped")
                    self.download_deferred(timeout)
                else:
                    try:
                        self._flush_last(timeout)
                        if unsent and not is_interrupted:
                            raise UnacceptedError(unsent)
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
            if rows := self._cluster.tasks("assigned", MAX_LISTED, _LAST_LOOK_S, client=name):
                self._notify(
                    f"goes on with {len(rows)} tasks of this client after Ctrl-C. They keep their "
                    "slots, so later calls may wait. End them with: "
                    f"hustings cancel --client {shlex.quote(name)} --kill"
                )

    def _send_held_calls(self, timeout: float) -> str:
        """Wait for the maps and executors that send calls as earlier ones end. Return the error
        for the calls that are left, if any."""
        end = time.monotonic() + timeout
        with contextlib.suppress(KeyboardInterrupt):  # the cluster must still be closed
            while self._describe_held_calls() and time.monotonic() < end:
                time.sleep(_POLL_S)
        return self._describe_held_calls()

    def _describe_held_calls(self) -> str:
        why = "since the script sends them as earlier ones end"
        if calls := self._count_in_maps():
            return (
                f'{calls} calls of map(chunksize="auto") are unfinished and may never run, {why}; '
                "read its results before the cluster is closed"
            )
        if calls := self._count_in_executors():
            return (
                f"{calls} calls of an executor were not sent and will never run, {why}; call its "
                "shutdown() before the cluster is closed"
            )
        return ""

    def _count_in_maps(self) -> int:
        return sum(x.added - x.ended for x in self._cluster._feeders if not x.is_cancelled)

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
                if interrupts.is_clean_exit(error):
                    raise
                # The caller shall see what ended the block.
                say(str(rest))
            return
        if self._on_exit == "cancel" or not self._cluster._open:
            return self._cluster.close()
        if not interrupts.is_clean_exit(error):
            return self.end(type(error).__name__)
        self.finish_and_close()

    def finish_and_close(self, limit_s: float = math.inf) -> None:
        """Wait for the tasks, and close. Raises ``DroppedTasksError`` or ``UnacceptedError`` if
        some are neither finished nor kept on disk."""
        reason = self._finish_or_cancel(limit_s)
        if not self._cluster._open:
            return
        if self._data_dir is not None:
            return self._close_with_disk(reason, 0.0)
        try:
            left = self._count_left(None) if reason else 0
            if dropped := self._describe_dropped(left, reason):
                remedy = self._deployment.how_to_keep_data()
                raise DroppedTasksError(
                    f"cluster {self._cluster.name!r} ends and drops {dropped}. Wait for them or "
                    f"cancel them before its end; to keep them, {remedy}"
                )
            if not reason:
                self.check_accepted(0.0)
        finally:
            self.close(cancel=bool(reason))

    def _finish_or_cancel(self, limit_s: float = math.inf) -> str:
        try:
            return self.finish(limit_s)
        except BaseException as interrupt:
            self._is_interrupted = isinstance(interrupt, KeyboardInterrupt)
            self.end("Ctrl-C" if self._is_interrupted else repr(interrupt))
            raise

    def _close_with_disk(self, reason: str, timeout: float) -> None:
        """A disk keeps only what the cluster has accepted."""
        try:
            self.check_accepted(timeout)
        finally:
            self.end(reason)

    def check_accepted(self, timeout: float) -> None:
        """Raise ``UnacceptedError`` unless an open cluster has accepted all calls in time."""
        unsent = self._send_held_calls(timeout)
        self._client.flush(timeout)
        if unsent:
            raise UnacceptedError(unsent)

    def _describe_dropped(self, left: int = 0, reason: str = "") -> str:
        told = [f"{left} unfinished tasks ({reason})"] if left > 0 else []
        if rows := self._later.dropped:
            told.append(
                f"{len(rows)} delayed or sleeping tasks ({name_functions(rows)}), since it waits "
                f"at most {DUE_S:g} s for those"
            )
        return " and ".join(told)

    def end(self, why: str) -> None:
        """Close at once. If ``why`` is not empty, print it with the number of unfinished tasks."""
        if why and self._cluster._open and self._cluster._pid == os.getpid():
            self._report(why, None, "cancelled")
        self.close(cancel=bool(why) and self._data_dir is None)

    def _count_left(self, unfinished: int | None) -> int:
        """Count all unfinished work. ``unfinished``: the cluster's part; ``None``: ask for it."""
        # To leave a stream early is to cancel its task. Counted first, as some end meanwhile.
        streamed = sum(not future._is_done() for future in self._cluster._streamed)
        in_executors = self._count_in_executors()
        if unfinished is None:
            unfinished = _count_accepted(self._status())
        if counted := self._count_with_earlier():
            return counted[0] + self._count_unsent() - streamed
        # The leader counts a task before its answer is here, so a sum could count that task twice.
        left = max(unfinished + self._count_unsent(), self._client.pending())
        return left + in_executors - streamed

    def _count_unsent(self) -> int:
        """A disk keeps only what the cluster has accepted."""
        return 0 if self._data_dir is None else self._client.unanswered()

    def _report(self, why: str, unfinished: int | None, fate: str) -> None:
        """Print what becomes of the unfinished tasks; ``None``: ask the cluster how many."""
        unsent, left = self._count_unsent(), self._count_left(unfinished) + len(self._later.dropped)
        fate = fate if self._data_dir is None else f"kept in {self._data_dir}"
        told = [f"{left - unsent} unfinished tasks are {fate}"] if left > unsent else []
        told += [f"{unsent} tasks were not accepted; submit them again"] if unsent else []
        if calls := self._count_in_maps():
            told.append(f'{calls} calls of map(chunksize="auto") are unfinished')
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

    def is_idle(self) -> bool:
        """Return True if closing would drop no work."""
        if self._count_in_executors() or self._count_in_maps() or self._client.unanswered():
            return False
        if self._deployment.why_lost():
            return not self._client.pending()
        try:
            # A task may return from its node between two lists.
            states = ("pending", "assigned", "pending")
            lists = (self._client.tasks(x, _BATCH, STATUS_TIMEOUT_S) for x in states)
            if any(map(without_schedules, lists)):
                return False
            self._settle()
        except HustingsError:
            return False
        return True

    def finish(self, limit_s: float = math.inf) -> str:
        """Wait for the tasks and their done callbacks. A disk keeps delayed and sleeping tasks;
        without one, ``LaterWork`` decides about them. Return the reason if the wait ends early."""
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
        while self._cluster._open and (
            (left := self._unfinished()) != 0 or self._has_more(began + limit_s)
        ):
            now = time.monotonic()
            if reason := self._deployment.why_lost() or self._why_stuck(left):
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

    def _why_stuck(self, left: int | None) -> str:
        with contextlib.suppress(HustingsError):  # the next look may find a leader
            if left and self._data_dir is None:
                self._stuck.pause_schedules()
            if left and self._supervisor.nodes:  # a launcher may still be waiting for its workers
                return self._stuck.look(self._counters)
        return ""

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
        counts = self._counters = status["counters"]
        later = counts["delayed"]
        left = int(here + _count_accepted(status) - later)
        # What still waits then, waits for delayed tasks or for held calls.
        is_idle = later and left == counts["blocked"]
        return 0 if is_idle and (self._data_dir is None or self._count_held()) else left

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
                first = self._cluster.why(rows[0]["task_id"])
                return (
                    f"{left or len(rows)} are left, {name_functions(rows)}; the first one: "
                    f"{first}. Ctrl-C cancels them"
                )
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

    def _has_more(self, give_up_at: float) -> bool:
        """Called when only delayed or sleeping tasks are left, if any."""
        with contextlib.suppress(HustingsError):
            if (earlier := self._cluster._earlier_work) is not None and earlier.finish():
                return True
        if self._data_dir is not None or not self._counters["delayed"]:
            return False
        # A callback may signal one of them.
        self._wait_callbacks(min(self._close_timeout, give_up_at - time.monotonic()))
        with contextlib.suppress(HustingsError):  # the next look may find a leader
            if runs := self._later.look(self._counters, give_up_at):
                self._notify(f"ends: {runs} delayed or sleeping runs of schedules are cancelled")
        return True  # also after a cancellation, since cleanups may have to run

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

    def waits_for_all(self) -> bool:
        """Return True if the end of the script, which has come, finishes the tasks or fails."""
        is_lost_otherwise = self._deployment.owns_nodes and self._data_dir is None
        return is_lost_otherwise and self._on_exit != "cancel" and not script_end.why_cancelled()

    def end_with_script(self, is_last: bool) -> None:
        """One pass of ``script_end`` for a cluster that is still open."""
        cluster = self._cluster
        self._is_script_over = is_last
        if not cluster._open:
            return
        if not self._deployment.owns_nodes or self._on_exit == "cancel":
            return self.close() if is_last else None
        if reason := script_end.why_cancelled():
            return self.end(reason) if is_last else None
        if self._data_dir is not None:
            timeout = 0.0 if self._deployment.why_lost() else self._close_timeout
            return self._close_with_disk("with its script", timeout) if is_last else None
        cluster._is_ending = True
        try:
            self.finish_and_close() if is_last else self._finish_or_cancel()
        finally:
            cluster._is_ending = False


def _count_accepted(status: dict[str, Any] | None) -> int:
    """Count the unfinished tasks in a status; 0 without a leader."""
    if status is None or not status["leader_ready"]:
        return 0
    return int(status["counters"]["pending"] + status["counters"]["assigned"])
