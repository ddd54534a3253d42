"""Tells what would be lost with the data of a cluster, while it runs or after it has stopped."""

from __future__ import annotations

import contextlib
import shutil
import tempfile
import time
from collections.abc import Sequence
from pathlib import Path

from .. import _core
from .._base import logs
from ..errors import StorageError
from .node_spec import NodeSpec

_POLL_S = 0.01
_REPLAY_S = 60.0
"""How long a node may take to apply a stored log."""
_MAX_FAILED = 100_000
"""Failed tasks that are read. Earlier ones count as not retried."""
_READER_NAME = "reader-of-a-copy"
_READER = {
    "limits.shared_data_dir": True,
    "limits.unread_ttl_s": 3_650 * 86_400.0,
    "limits.failure_ttl_s": 365 * 86_400.0,
}
"""The settings of the node that reads a copy. It must let nothing expire. It takes none from the
environment, since it would delete values in the cluster's external store."""


def pending_work(client: _core.Client, timeout: float) -> list[str]:
    """Count the unfinished tasks and unread results, in words. Raises without a leader."""
    status = client.wait_leader(timeout)
    if status["unread_results"]:
        # A request for the status makes the leader log which results were read last.
        time.sleep(_POLL_S)
        last, end = client.wait_leader(timeout)["last_log_index"], time.monotonic() + timeout
        status = client.wait_leader(timeout)
        while status["applied_index"] < last and time.monotonic() < end:
            time.sleep(_POLL_S)
            status = client.wait_leader(timeout)
    unfinished = status["counters"]["pending"] + status["counters"]["assigned"]
    return _count(unfinished, "unfinished task") + _count(status["unread_results"], "unread result")


def held_work(client: _core.Client, timeout: float) -> list[str]:
    """Like :func:`pending_work`, with schedules, and failed tasks that nobody has retried."""
    latest, failed, _ = client.failed({}, _MAX_FAILED, timeout=timeout)
    return [
        *pending_work(client, timeout),
        *_count(failed - sum(bool(x["retried_as"]) for x in latest), "failed task"),
        *_count(len(client.schedules(timeout)), "schedule"),
    ]


def stored_work(folders: Sequence[Path]) -> list[str]:
    """Like :func:`held_work`, from the data directories of all voters, which stay unchanged.
    Raises ``HustingsError`` if one of them is in use or cannot be read."""
    found = {folder: _core.force_new_cluster(folder, None, True) for folder in folders}
    latest = max(folders, key=lambda folder: found[folder][2:4])  # it has all that was accepted
    with contextlib.ExitStack() as cleanup:
        try:
            copy = cleanup.enter_context(tempfile.TemporaryDirectory(dir=latest.parent))
            shutil.copytree(latest, copy, dirs_exist_ok=True)
        except OSError as error:
            raise StorageError(f"{latest} cannot be copied: {error}") from None
        _core.force_new_cluster(copy, found[latest][0], True)
        logs.listeners.append(_hide_reader)  # it stays, since lines are delivered late
        config = _core.resolve_config("lan", _READER)
        node = _core.Node(NodeSpec(name=_READER_NAME, slots=0, config=config, data_dir=copy))
        cleanup.callback(node.abort)
        address = node.bind()
        node.enter()
        node.wait_ready(_REPLAY_S)
        client = _core.Client([address], timeout=_REPLAY_S, watch=False)
        cleanup.callback(client.close)
        return held_work(client, _REPLAY_S)


def _hide_reader(rows: list[logs.Row], _dropped: int) -> None:
    """The recovery of a copy is no event of the user's cluster."""
    rows[:] = [row for row in rows if _READER_NAME not in row[2]]


def _count(number: int, what: str) -> list[str]:
    return [f"{number} {what}{'' if number == 1 else 's'}"] if number else []
