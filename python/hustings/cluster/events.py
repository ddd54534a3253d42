"""Collects the history of a cluster on the client's side."""

from __future__ import annotations

import contextlib
import sys
import threading
from collections.abc import Callable, Sequence
from typing import TYPE_CHECKING, Any

from .. import _core
from .._local.nodes import LocalNode
from ..errors import HustingsError

if TYPE_CHECKING:
    from ..history.events import EventLog
    from ..history.layout import Layout

MAX_NAMES = 10_000
"""Nodes whose names are remembered for the history."""
STATUS_TIMEOUT_S = 2.0
_CHANGES = ("member_joined", "member_moved", "followed", "events_dropped")
"""Only after these events is the cluster asked again for its layout."""


class EventBuffer:
    """Adds names and positions to the events that the native client keeps."""

    def __init__(self, client: _core.Client) -> None:
        self._client = client
        self._lock = threading.Lock()
        self._names: dict[str, str] = {}
        self._layout: Layout | None = None
        self._changes: list[int] | None = None
        """The times of the changes that the layout includes."""

    def read(
        self, local_nodes: Sequence[LocalNode], get_status: Callable[[float], dict[str, Any]]
    ) -> EventLog:
        """Return all events so far."""
        from ..history.events import EventLog
        from ..history.layout import Layout, all_members

        with self._lock:
            end, rows = self._client.records(0, sys.maxsize, wait=self._layout is None)
            self._layout = self._layout or Layout()
            changes = [row["at_us"] for row in rows if row["kind"] in _CHANGES]
            if changes != self._changes:
                with contextlib.suppress(HustingsError):
                    status = get_status(STATUS_TIMEOUT_S)
                    rows += self._client.records(end, sys.maxsize, wait=False)[1]
                    self._names.update((x["id"], x["name"]) for x in all_members(status))
                    before, self._layout = self._layout, Layout.from_status(status, rows)
                    # Otherwise the events of those steals may be on their way.
                    if self._layout.missing_steals <= before.missing_steals:
                        self._changes = changes
            # Also of nodes that were restarted or removed since.
            self._names.update((node.id, node.name) for node in local_nodes)
            for forgotten in list(self._names)[:-MAX_NAMES]:
                del self._names[forgotten]
            return EventLog(rows, self._names)._with_layout(self._layout)
