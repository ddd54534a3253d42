"""Finishes or reports the tasks of all clients before voters without a disk stop.

The functions take those nodes of one cluster that end together.
"""

from __future__ import annotations

import contextlib
import functools
import os
from collections import defaultdict
from collections.abc import Iterator, Sequence
from typing import TYPE_CHECKING, Any

from .. import _core
from .._base.warning import say
from .._client import script_end
from .._client.selection import MAX_LISTED
from .._local.supervisor import Supervisor
from ..errors import DroppedTasksError, HustingsError
from .single import SingleNode, running_nodes

if TYPE_CHECKING:
    from ..cluster import Cluster

_PROBE_S = 0.5
"""How long the other voters have to answer."""


def connect_if_busy(
    nodes: Sequence[SingleNode], supervisor: Supervisor[Any] | None = None
) -> Cluster | None:
    """Return a connection whose end finishes the tasks, if there are any and these nodes are all
    voters of their cluster."""
    if (holder := _find_holder(nodes)) is None or _other_voters(holder, nodes):
        return None
    from .group_connection import connect_for_end

    return connect_for_end(nodes, supervisor)


@contextlib.contextmanager
def reporting_last_voter(nodes: Sequence[SingleNode]) -> Iterator[None]:
    """Raise ``DroppedTasksError`` after the block, which stops the nodes, if they have unfinished
    tasks and no other voter is left. Without a majority they cannot finish those."""
    rows, others = [], []
    if (holder := _find_holder(nodes)) is not None and (others := _other_voters(holder, nodes)):
        with contextlib.suppress(HustingsError):  # it has ended by itself
            rows = [x for s in ("pending", "assigned") for x in holder.core.tasks(s, MAX_LISTED)]
    yield
    if holder is None or not rows:
        return
    from ..cluster.later_work import name_functions, without_schedules

    # Asked after the stop, so that one of several voters that stop together finds itself the last.
    if (rows := without_schedules(rows)) and not _answers(others, holder.spec.tls):
        raise DroppedTasksError(
            f"node {holder.name!r} is the last voter of its cluster, and ends with {len(rows)} "
            f"unfinished tasks in memory: {name_functions(rows)}. Wait for them before you stop "
            "the voters, or give those a data_dir="
        )


def report_interrupt(node: SingleNode) -> None:
    """Say so if unfinished tasks have ended with this node, which Ctrl-C has stopped."""
    left = node.count_unfinished()
    if left and node.voter and node.spec.data_dir is None:
        others = _other_voters(node, [node])
        if not (others and _answers(others, node.spec.tls)):
            say(f"node {node.name!r} ends (Ctrl-C) as the last voter; {left} tasks were unfinished")


def _find_holder(nodes: Sequence[SingleNode]) -> SingleNode | None:
    """Return the best informed voter, if all are in memory and it has unfinished tasks."""
    if any(x.voter and x.spec.data_dir is not None for x in nodes):
        return None
    with contextlib.suppress(HustingsError):  # one has ended by itself
        views = {x: x.status() for x in nodes if x.voter and x.known_state in ("running", "frozen")}
        if views:
            best = max(views, key=lambda x: (views[x]["term"], views[x]["role"] == "leader"))
            return best if best.count_unfinished() else None
    return None


def _other_voters(holder: SingleNode, nodes: Sequence[SingleNode]) -> list[str]:
    own = {x.name for x in nodes}
    members = holder.last_status().get("members", ())
    return [x["address"] for x in members if x["voter"] and x["name"] not in own]


def _answers(addresses: list[str], tls: str | os.PathLike[str] | None) -> bool:
    try:
        _core.Client(addresses, timeout=_PROBE_S, watch=False, tls=tls).close()
    except TimeoutError:
        return False
    except HustingsError:  # it refuses this client, so it runs
        pass
    return True


def _end_with_script(nodes: list[SingleNode], is_last: bool) -> None:
    # Jobs of a leadership may submit until their own exit handler has ended them.
    if script_end.why_cancelled() or (not is_last and any(x.has_jobs for x in nodes)):
        return
    if (connection := connect_if_busy(nodes)) is not None:
        connection._shutdown.finish_and_close()
    if is_last:
        with reporting_last_voter(nodes):
            pass


def find_steps() -> list[script_end.Step]:
    """Return a step for each cluster that has nodes in this process."""
    clusters = defaultdict(list)
    for node in running_nodes():
        with contextlib.suppress(HustingsError):  # it has ended by itself, or this is a fork
            clusters[node.last_status().get("cluster_id")].append(node)
    return [functools.partial(_end_with_script, nodes) for nodes in clusters.values()]
