"""Continues a cluster of this process's nodes after a majority of its voters has lost its logs.

It does what an operator does with ``hustings force-new-cluster``. The script that has killed a node
knows that the node is dead, so nobody has to be asked.
"""

from __future__ import annotations

import contextlib
import threading
import time
import weakref
from collections.abc import Callable, Mapping
from typing import Any

from .. import _core
from ..errors import HustingsError
from .nodes import LocalNode

_POLL_S = 0.1
_CONNECT_S = 1.0
FOUNDING_S = 15.0
"""How long voters that all run without a log may take to found a cluster."""


class Recovery:
    """Watches a cluster from the restart of a node until all running nodes follow one leader."""

    def __init__(self, get_states: Callable[[], dict[LocalNode, str]]) -> None:
        """``get_states``: a method that returns the nodes that have run, with their states."""
        # A weak reference, since nodes that nobody refers to end.
        self._get_states = weakref.WeakMethod(get_states)
        self._lock = threading.Lock()
        self._thread: threading.Thread | None = None
        self._stopped = threading.Event()
        self._restarts = 0
        self._restarted_at = 0.0
        self.is_stuck = False
        """True if the running voters cannot have a leader until further ones are restarted."""

    def watch(self) -> None:
        """Begin to watch, because a node has been restarted."""
        with self._lock:
            self._restarts += 1
            self._restarted_at, self.is_stuck = time.monotonic(), False
            if self._thread is None:
                self._stopped = threading.Event()
                self._thread = threading.Thread(
                    target=self._run, args=(self._stopped,), name="hustings-recovery", daemon=True
                )
                self._thread.start()

    def stop(self) -> None:
        """End the watch, and wait for that."""
        with self._lock:
            thread, self._thread = self._thread, None
            self._stopped.set()
        if thread is not None:
            thread.join()

    def _run(self, stopped: threading.Event) -> None:
        while not stopped.wait(_POLL_S):
            restarts, is_done, is_stuck = self._restarts, False, False
            # A node may be killed at any moment, and the next round sees that.
            with contextlib.suppress(HustingsError):
                is_done, is_stuck = self._look()
            with self._lock:
                if restarts != self._restarts or stopped.is_set():
                    continue
                self.is_stuck = is_stuck
                if is_done:
                    self._thread = None
                    return

    def _look(self) -> tuple[bool, bool]:
        """Recover the cluster if it needs that. Return whether the watch is over, and whether the
        cluster is stuck."""
        if (get_states := self._get_states()) is None:
            return True, False
        restarts, states = self._restarts, get_states()
        voters = [node for node in states if node.voter]
        running = [node for node, state in states.items() if state == "running"]
        if "frozen" in states.values():
            return False, False
        if 2 * sum(node.voter for node in running) <= len(voters):
            return True, False
        # A dead voter with a data directory may return with a later log than all others have.
        lost = [node.name for node in voters if node not in running and not node.spec.data_dir]
        addresses = [str(node.core.client_address) for node in running]
        with contextlib.closing(_core.Client(addresses, timeout=_CONNECT_S, watch=False)) as client:
            survey = client.survey(lost)
            names = {node["name"] for node in survey["nodes"]}
            is_own = names <= {node.name for node in states}
            if survey["diagnosis"] == "force" and is_own:
                client.survey(lost, force=True)
        # The answer of a node that has been replaced meanwhile must not name its successor.
        if restarts == self._restarts and states == get_states():
            ids = {node["address"]: node["id"] for node in survey["nodes"]}
            for node in running:
                node.note_id(ids.get(node.address))
        is_complete = all(node in running for node in voters)
        return _is_settled(survey, running), is_own and self._is_stuck(survey, is_complete)

    def _is_stuck(self, survey: Mapping[str, Any], is_complete: bool) -> bool:
        if survey["diagnosis"] == "empty":
            return not is_complete or time.monotonic() > self._restarted_at + FOUNDING_S
        return survey["diagnosis"] in ("waiting", "unrelated") and not is_complete


def _is_settled(survey: Mapping[str, Any], running: list[LocalNode]) -> bool:
    answers = {node["name"]: node for node in survey["nodes"]}
    return len({node["cluster_id"] for node in answers.values()}) == 1 and all(
        node.name in answers and answers[node.name]["has_leader"] for node in running
    )
