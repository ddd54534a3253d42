"""Collects the history of a cluster on the client's side."""

from __future__ import annotations

import contextlib
import threading
from collections import deque
from collections.abc import Sequence
from typing import TYPE_CHECKING

from .. import _core
from .._local.nodes import LocalNode
from ..errors import HustingsError
from .deployment import STATUS_TIMEOUT_S

if TYPE_CHECKING:
    from ..history.events import EventLog, Row

MAX_EVENTS = 100_000
"""Maximum number of events that the client keeps."""
MAX_FAULT_ROWS = 1_000
"""Maximum number of injected-fault events that are kept for dashboards."""
MAX_NAMES = 10_000
"""Nodes whose names are remembered for the history."""


class EventBuffer:
    """The events fetched from the nodes, and the faults that this script has injected."""

    def __init__(self, client: _core.Client) -> None:
        self._client = client
        self._lock = threading.Lock()
        self._rows: deque[Row] = deque(maxlen=MAX_EVENTS)
        self._next_row = 0
        self._names: dict[str, str] = {}
        self._nameless: set[str] = set()
        self.fault_rows: deque[Row] = deque(maxlen=MAX_FAULT_ROWS)
        """The injected faults alone, for dashboards."""

    def add_fault(self, row: Row) -> None:
        """Record a fault that this script has injected."""
        with self._lock:
            self._rows.append(row)
        self.fault_rows.append(row)

    def read(self, local_nodes: Sequence[LocalNode], *, is_open: bool) -> EventLog:
        """Return all events so far. An open cluster is asked for missing names of nodes."""
        from ..history.events import EventLog

        with self._lock:
            self._next_row, fresh = self._client.records(self._next_row, MAX_EVENTS)
            self._rows.extend(fresh)
            rows = list(self._rows)
            # Also of nodes that were restarted or removed since.
            for node in local_nodes:
                self._names[node.id] = node.name
            for forgotten in list(self._names)[:-MAX_NAMES]:
                del self._names[forgotten]
            names = dict(self._names)
        log = EventLog(rows, names)
        unnamed = {row["subject"] for row in rows if row["kind"] == "followed"}
        unnamed = {node for node in unnamed if log.name_of(node) == node} - self._nameless
        if not unnamed or not is_open:
            return log
        # Leaders that died long ago, which may still be members.
        with contextlib.suppress(HustingsError):
            members = self._client.status(None, STATUS_TIMEOUT_S)["members"]
            found = {member["id"]: member["name"] for member in members if member["id"] in unnamed}
            self._names.update(found)
            self._nameless |= unnamed - found.keys()
        return EventLog(rows, {**names, **self._names})
