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
_SHOWN = 3


class EarlierWork:
    """They continue until this run makes a cached call of their function. Then cached calls with
    other code are cancelled, since no call can join them, and the others wait to be joined."""

    def __init__(self, client: _core.Client) -> None:
        self._client = client
        self._accepted = client.status(None, TIMEOUT_S)["counters"]["accepted"]
        counts = client.hold_calls(TIMEOUT_S, continues=True)
        self._counts = Counter({function: calls for function, calls, _ in counts})
        # A task may return from its node between two lists.
        states = ("pending", "assigned", "pending") if counts else ()
        rows = {x["task_id"]: x for s in states for x in client.tasks(s, MAX_LISTED, TIMEOUT_S)}
        self._cached: dict[str, list[tuple[bytes, int]]] = defaultdict(list)
        for task, row in rows.items():
            if code := row["cached_code"]:
                self._cached[row["function"]].append((uuid.UUID(task).bytes, int(code, 16)))
        self._last_calls: dict[str, float] = {}

    def describe(self, data_dir: str) -> str:
        """Return the notice for the start of the cluster; empty if there are no tasks."""
        if not (most := self._counts.most_common(_SHOWN)):
            return ""
        return (
            f"continues {self._counts.total()} unfinished tasks of an earlier run in {data_dir}: "
            f"{', '.join(f'{count} of {name}' for name, count in most)}. Calls that have "
            "cache=True in both runs join that work, and so do those with its key or task_id, even "
            "if their code has changed; others that are submitted again run twice. "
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
        self._client.hold_calls(TIMEOUT_S, function, self._accepted)
        threading.Thread(None, self._hold_rest, "hustings-hold", [function], daemon=True).start()

    def _hold_rest(self, function: str) -> None:
        end, last = time.monotonic() + MAX_JOINING_S, None
        with suppress(HustingsError):  # the cluster has ended
            while time.monotonic() < end and (
                last != self._last_calls[function] or self._client.unanswered()
            ):
                last = self._last_calls[function]
                time.sleep(QUIET_S)
            self._client.hold_calls(TIMEOUT_S, function, self._accepted, with_assigned=True)

    def count(self, function: str = "", timeout: float = TIMEOUT_S) -> tuple[int, int]:
        """Count the unfinished calls of all runs, equal ones once, and the held ones among them."""
        rows = [x for x in self._client.hold_calls(timeout) if function in ("", x[0])]
        return sum(x[1] for x in rows), sum(x[2] for x in rows)

    @property
    def is_joined(self) -> bool:
        """True if this run may have joined or held some of the calls."""
        return bool(self._last_calls)
