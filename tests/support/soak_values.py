"""The soak's client for values from one byte to 20 MB. It checks every byte and fills the store.

    python tests/support/soak_values.py --connect A,B,C --rows FILE

It drains and reports like ``soak_client.py``. It is a separate process because a large ``submit``
blocks, which would distort the times that the other clients measure.
"""

from __future__ import annotations

import argparse
import collections
import json
import os
import queue
import random
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any, NamedTuple

import hustings as hs
from soak_client import FLUSH_S, OUTCOMES_S, Recorder, Watched, drain_asked
from soak_tasks import WrongInputError, content

MAX_BYTES = 20_000_000
LARGE_BYTES = 64 << 10
"""The default of ``limits.payload_bytes``. Larger values are stored outside the log."""
STORE_BYTES = 10 * MAX_BYTES
"""``limits.blobs_bytes`` of the nodes: several times what the steady load needs."""
PAUSE_S = 0.2
"""Time between two steps of the steady load."""
DELAYED = 0.4
"""Share of tasks that are delayed, so that their inputs must survive several faults."""
MAX_DELAY_S = 20.0
FILL_FIRST_S = 20.0
"""The first fill follows the first restart or replacement, which needs accepted large tasks."""
FILL_EVERY_S = 60.0
READ_S = 60.0
"""Time limit for connecting and for downloading one result."""
GIVE_UP_S = 70.0
"""The drain ends after this time without an outcome. It is longer than the limit for stalls."""
MAX_EXAMPLES = 5
UNAVAILABLE = (hs.StoppedError, hs.NoQuorumError, hs.WaitTimeoutError)
"""Errors that an outage may cause before a task is accepted."""


class Value(NamedTuple):
    """The arguments of :func:`soak_tasks.content`."""

    seed: int
    size: int


class ValueTask(Watched):
    """A submitted task, with the values that it takes and must return."""

    def __init__(
        self, future: hs.Future[Any], kind: str, inputs: list[Value], result: Value
    ) -> None:
        super().__init__("values", future)
        self.kind = kind
        self.result = result
        self.sizes = [value.size for value in (*inputs, result)]
        self.poll_from = 0.0

    def __str__(self) -> str:
        return f"{self.kind} task {self.task} with sizes {self.sizes}"


class Submitter:
    """Submits tasks from a thread, and passes them and any refusals to the checker."""

    def __init__(self, cluster: hs.Cluster, seed: int) -> None:
        self.cluster = cluster
        self.random = random.Random(seed)
        self.submitted: queue.SimpleQueue[ValueTask | hs.HustingsError] = queue.SimpleQueue()
        self.stop = threading.Event()
        self.finished = False

    def run(self) -> None:
        """Submit until ``stop`` is set."""
        steps = (self._with_argument, self._with_future, self._with_put, self._and_disconnect)
        fill_due = time.monotonic() + FILL_FIRST_S
        step = self._largest
        while not self.stop.wait(PAUSE_S):
            try:
                refusal = step()
            except hs.HustingsError as error:
                self.submitted.put(error)
                refusal = error
            # A fill that an outage interrupts continues; only a full store ends it.
            if step == self._fill and isinstance(refusal, hs.QueueFullError):
                fill_due = time.monotonic() + FILL_EVERY_S
            filling = time.monotonic() >= fill_due
            step = self._fill if filling else self.random.choices(steps, (4, 2, 2, 1))[0]
        self.finished = True

    def _value(self, size: int | None = None) -> Value:
        """Return a new value. By default, all orders of magnitude are equally likely."""
        return Value(self.random.getrandbits(60), size or round(MAX_BYTES ** self.random.random()))

    def _delay(self) -> float:
        return self.random.uniform(0, MAX_DELAY_S) if self.random.random() < DELAYED else 0.0

    def _submit(
        self,
        cluster: hs.Cluster,
        kind: str,
        inputs: dict[Value, Any],
        delay: float,
        result_size: int | None = None,
    ) -> ValueTask:
        """Submit one task. ``inputs`` maps each value to the argument that stands for it."""
        result = self._value(result_size)
        options = cluster.options(delay=delay) if delay else cluster.options()
        expected = [list(value) for value in inputs]
        future = options.submit("soak.value", list(result), expected, *inputs.values())
        return ValueTask(future, kind, list(inputs), result)

    def _await_answer(self, task: ValueTask) -> bool:
        """Wait until the task is accepted or refused. Return True if it was accepted."""
        while task.future.state == "submitted":
            time.sleep(0.005)
        return task.future.state != "rejected"

    def _largest(self) -> None:
        """Send and return the largest size, which random sizes may never reach."""
        value = self._value(MAX_BYTES)
        inputs = {value: content(*value)}
        self.submitted.put(self._submit(self.cluster, "argument", inputs, 0.0, MAX_BYTES))

    def _with_argument(self) -> None:
        value = self._value()
        inputs = {value: content(*value)}
        self.submitted.put(self._submit(self.cluster, "argument", inputs, self._delay()))

    def _with_future(self) -> None:
        parent = self._submit(self.cluster, "result", {}, 0.0)
        self.submitted.put(parent)
        # The child of a refused task would fail without any loss.
        if self._await_answer(parent):
            value = self._value()
            inputs = {parent.result: parent.future, value: content(*value)}
            self.submitted.put(self._submit(self.cluster, "future", inputs, self._delay()))

    def _with_put(self) -> None:
        """The reference is dropped on return, so only the two tasks keep the value."""
        value = self._value()
        inputs = {value: self.cluster.put(content(*value))}
        for _ in range(2):
            self.submitted.put(self._submit(self.cluster, "put", inputs, self._delay()))

    def _and_disconnect(self) -> None:
        """Submit through a connection that closes, so that no client can upload the value again."""
        value = self._value(self.random.randrange(LARGE_BYTES, 16 * LARGE_BYTES))
        # The addresses on the command line are gone once the voters have been replaced.
        addresses = [member.address for member in self.cluster.members()]
        with hs.Cluster.connect(*addresses, timeout=READ_S) as other:
            task = self._submit(other, "closed connection", {value: content(*value)}, MAX_DELAY_S)
            if self._await_answer(task):
                task.future = self.cluster.future(task.task)
                task.accepted = True
                # Each look at this future is a request to the leader.
                task.poll_from = time.monotonic() + MAX_DELAY_S
            else:
                task.future.exception(READ_S)  # Otherwise `close` raises it, and it counts twice.
            self.submitted.put(task)

    def _fill(self) -> BaseException | None:
        """Add an argument of the largest size that stays in the store for the longest delay.
        Return the error if the task is refused through its future."""
        value = self._value(MAX_BYTES)
        result_size = MAX_BYTES if self.random.random() < 0.3 else None
        inputs = {value: content(*value)}
        task = self._submit(self.cluster, "fill", inputs, MAX_DELAY_S, result_size)
        self.submitted.put(task)
        return None if self._await_answer(task) else task.future.exception(READ_S)


class Checker:
    """Records the history of the tasks, and compares their results with the expected values."""

    def __init__(self, rows: Path) -> None:
        self.recorder = Recorder(rows)
        self.counts: collections.Counter[str] = collections.Counter()
        self.correct_by_kind: collections.Counter[str] = collections.Counter()
        self.examples: list[str] = []
        self.large_us: list[int] = []
        self.open: collections.deque[ValueTask] = collections.deque()
        self.progress_at = time.monotonic()

    def add(self, task: ValueTask | hs.HustingsError) -> None:
        """Take a new task, or the error that its submission raised."""
        if not isinstance(task, ValueTask):
            self._refused(task)
            return
        self.recorder.note("submitted", task)
        if task.accepted:
            self.recorder.note("accepted", task)
        self.open.append(task)

    def poll(self) -> None:
        """Record the acceptances and outcomes that have arrived."""
        # Downloads can block, and many of them must not postpone the end of the drain.
        end = time.monotonic() + FLUSH_S
        for _ in range(len(self.open)):
            task = self.open.popleft()
            if not self._finished(task):
                self.open.append(task)
            if time.monotonic() > end:
                return

    def _finished(self, task: ValueTask) -> bool:
        if time.monotonic() < task.poll_from:
            return False
        try:
            done, state = task.future.done(), task.future.state
        except UNAVAILABLE:
            return False
        except hs.TaskNotFoundError as error:
            self.problem("failed", str(task), str(error))
            return True
        if not task.accepted and state == "rejected":
            error = task.future.exception(READ_S)
            kind = "unknown" if isinstance(error, UNAVAILABLE) else "refused"
            self.recorder.note(kind, task, detail=str(error))
            self._refused(error)
            return True
        if not task.accepted and state != "submitted":
            self.recorder.note("accepted", task)
            task.accepted = True
        if done:
            self._check(task)
            self.progress_at = time.monotonic()
        return done

    def _check(self, task: ValueTask) -> None:
        label = str(task)
        try:
            result = task.future.result(READ_S)
        except Exception as error:
            # No outcome is recorded, so the verdict counts the task as lost.
            detail = f"{type(error).__name__}: {error}"
            self.problem("wrong" if WrongInputError.__name__ in detail else "failed", label, detail)
            return
        self.recorder.note("outcome", task, outcome="succeeded")
        if result != content(*task.result):
            self.problem("wrong", label, "the result differs")
            return
        self.correct_by_kind[task.kind] += 1
        self.counts.update(correct=1, bytes=sum(task.sizes))
        self.counts["largest"] = max(self.counts["largest"], *task.sizes)
        if max(task.sizes) > LARGE_BYTES:
            self.counts["large"] += 1
            self.large_us.append(time.time_ns() // 1_000)

    def _refused(self, error: BaseException | None) -> None:
        if isinstance(error, hs.QueueFullError):
            self.counts["store_full"] += 1
        elif isinstance(error, UNAVAILABLE):
            self.counts["unavailable"] += 1
        else:
            self.problem("unexpected", "submission", f"{type(error).__name__}: {error}")

    def problem(self, kind: str, label: str, detail: str) -> None:
        """Count a broken promise, and keep the first examples of each kind."""
        self.counts[kind] += 1
        if self.counts[kind] <= MAX_EXAMPLES:
            self.examples.append(f"{kind}: {label}: {detail}"[:400])

    def report(self) -> dict[str, Any]:
        """Count the unfinished tasks, and return all counts."""
        for task in self.open:
            if not task.accepted:
                self.recorder.note("unknown", task)
            self.problem("open", str(task), "no outcome" if task.accepted else "no answer")
        self.recorder.flush()
        return {
            "counts": self.counts,
            "correct_by_kind": dict(sorted(self.correct_by_kind.items())),
            "examples": self.examples,
            "large_us": self.large_us,
            "ended_us": time.time_ns() // 1_000,
        }


def values_broken(report: dict[str, Any]) -> bool:
    """Return True if a value was wrong or lost, or if the store never filled up."""
    counts = collections.Counter(report["counts"])
    problems = any(counts[kind] for kind in ("wrong", "failed", "open", "unexpected"))
    return problems or not counts["store_full"]


def run(submitter: Submitter, checker: Checker) -> None:
    """Submit and check until the drain is requested and complete."""
    submitting = ThreadPoolExecutor(1).submit(submitter.run)
    end: float | None = None
    flush_due = 0.0
    while True:
        time.sleep(OUTCOMES_S)
        # Read before the queue is emptied, so that the last submission is not missed.
        stopped = submitting.done()
        if stopped:
            submitting.result()
        while not submitter.submitted.empty():
            checker.add(submitter.submitted.get())
        checker.poll()
        now = time.monotonic()
        if now >= flush_due:
            checker.recorder.flush()
            flush_due = now + FLUSH_S
        if end is None:
            end = drain_asked(now)
            checker.progress_at = now
            continue
        submitter.stop.set()
        if (stopped and not checker.open) or now > min(end, checker.progress_at + GIVE_UP_S):
            return


def main() -> None:
    """Run the client."""
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("--connect", required=True, metavar="A,B,C")
    parser.add_argument("--rows", type=Path, required=True)
    parser.add_argument("--seed", type=int, default=1)
    options = parser.parse_args()
    cluster = hs.Cluster.connect(*options.connect.split(","), allow_pickle=True, timeout=READ_S)
    checker = Checker(options.rows)
    submitter = Submitter(cluster, options.seed)
    try:
        run(submitter, checker)
    finally:
        submitter.stop.set()
    if not submitter.finished:
        checker.problem("open", "submission", "it did not return")
    print(json.dumps(checker.report()), flush=True)
    # A normal exit would wait for a submission that a stalled cluster never answers.
    os._exit(0)


if __name__ == "__main__":
    main()
