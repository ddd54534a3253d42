"""The unfinished tasks that an earlier run has left in the data directory of a local cluster."""

from __future__ import annotations

import threading
import time
import uuid
from collections import Counter, defaultdict
from contextlib import suppress

from .. import _core
from .._base.warning import say
from ..errors import HustingsError
from .selection import MAX_LISTED, cancel_ids

TIMEOUT_S = 30.0
QUIET_S, MAX_JOINING_S = 0.2, 5.0
"""Running calls are held after this pause in the script's calls, since the next one may join them.
A script that does not pause has so long."""
STARVED_S = 5
"""After this run has had no slot for so long, calls of other functions make way too."""
_SHOWN = 3


class EarlierWork:
    """They continue until this run makes a cached call of their function. Then cached calls with
    other code are cancelled, since no call can join them, and the others wait to be joined."""

    def __init__(self, client: _core.Client) -> None:
        self._client = client
        status = client.status(None, TIMEOUT_S)
        self._accepted = status["counters"]["accepted"]
        self._slots = sum(x["slots"] for x in status["members"] if x["alive"])
        counts = client.hold_calls(TIMEOUT_S)
        self.held_before = sum(held for *_, held in counts)
        """Held calls stay held, since they could overwrite the files of a corrected run."""
        self._counts = Counter({function: calls - held for function, calls, held in counts})
        # A task may return from its node between two lists.
        states = ("pending", "assigned", "pending") if counts else ()
        rows = {x["task_id"]: x for s in states for x in client.tasks(s, MAX_LISTED, TIMEOUT_S)}
        self._cached: dict[str, list[tuple[bytes, int]]] = defaultdict(list)
        for task, row in rows.items():
            if code := row["cached_code"]:
                self._cached[row["function"]].append((uuid.UUID(task).bytes, int(code, 16)))
        self._last_calls: dict[str, float] = {}
        self._ids, self._is_followed, self._has_made_way = set(rows), False, False
        self._is_ending, self._lock = threading.Event(), threading.Lock()
        if self._uncalled():
            threading.Thread(None, self._make_way, "hustings-hold", daemon=True).start()

    def describe(self, data_dir: str) -> str:
        """Return the notice for the start of the cluster; empty if there are no tasks."""
        if not (most := (+self._counts).most_common(_SHOWN)):
            return ""
        return (
            f"continues {self._counts.total()} unfinished tasks of an earlier run in {data_dir}: "
            f"{', '.join(f'{count} of {name}' for name, count in most)}. Calls with the "
            "same key or task_id join that work, and so do equal calls with cache=True; others "
            "that are submitted again run twice. "
            f"cancel_all(name={most[0][0]!r}, kill=True) cancels them"
        )

    def note_call(self, function: str, code: int) -> None:
        """Call it before each cached call."""
        if function not in self._counts:
            return
        is_first, self._last_calls[function] = function not in self._last_calls, time.monotonic()
        if not is_first:
            return
        if outdated := [task for task, other in self._cached.pop(function, ()) if other != code]:
            calls = self.count(function)[0]
            if cancelled := cancel_ids(self._client, outdated, True, TIMEOUT_S):
                say(
                    f"{min(len(cancelled), calls - self.count(function)[0])} unfinished cached "
                    f"calls of {function} from an earlier run are cancelled: its code, globals or "
                    "options have changed"
                )
        self._hold([function], with_assigned=False)
        threading.Thread(None, self._hold_rest, "hustings-hold", [function], daemon=True).start()

    def _hold_rest(self, function: str) -> None:
        end, last = time.monotonic() + MAX_JOINING_S, None
        with suppress(HustingsError):  # the cluster has ended
            while time.monotonic() < end and (
                last != self._last_calls[function] or self._client.unanswered()
            ):
                last = self._last_calls[function]
                time.sleep(QUIET_S)
            self._hold([function])

    def _hold(self, functions: list[str], *, with_assigned: bool = True) -> None:
        with self._lock:
            for name in [] if self._is_followed else functions:
                self._client.hold_calls(
                    TIMEOUT_S, name, self._accepted, with_assigned=with_assigned
                )

    def _make_way(self) -> None:
        """A script with two stages would otherwise not reach the function that fills the slots."""
        waited = 0
        with suppress(HustingsError):  # the cluster has ended
            while not self._is_ending.wait(1) and (functions := self._uncalled()):
                rows = self._client.tasks("assigned", MAX_LISTED, TIMEOUT_S)
                earlier = sum(x["task_id"] in self._ids for x in rows)
                is_taken = earlier >= min(self._slots, len(rows)) > 0
                waited = waited + 1 if is_taken and self._client.pending() else 0
                if waited >= STARVED_S:
                    self._has_made_way = True
                    self._hold(functions)
                    return

    def _uncalled(self) -> list[str]:
        """Return the functions whose earlier cached calls still continue."""
        return [name for name in list(self._cached) if self._counts[name]]

    def follow(self, task: bytes) -> None:
        """A script that asks for an earlier task by its id has not abandoned that work."""
        if not self._is_followed and str(uuid.UUID(bytes=task)) in self._ids:
            with self._lock:
                self._is_followed = True
                self._client.hold_calls(TIMEOUT_S, continues=True)

    def finish(self) -> bool:
        """This run has no more work. Return True if calls continue that have only made way."""
        self._is_ending.set()
        with self._lock:
            functions, self._has_made_way = self._uncalled() * self._has_made_way, False
            for name in functions:
                self._client.hold_calls(TIMEOUT_S, name, continues=True)
        return bool(functions)

    def count(self, function: str = "", timeout: float = TIMEOUT_S) -> tuple[int, int]:
        """Count the unfinished calls of all runs, equal ones once, and the held ones among them."""
        rows = [x for x in self._client.hold_calls(timeout) if function in ("", x[0])]
        return sum(x[1] for x in rows), sum(x[2] for x in rows)

    @property
    def is_joined(self) -> bool:
        """True if some of the calls may be joined or held."""
        return bool(self._last_calls or self._has_made_way or self.held_before)
