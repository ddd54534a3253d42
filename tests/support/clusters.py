"""Real clusters for fixtures: the barrier at which all of them wait, and their settings."""

from __future__ import annotations

import contextlib
from collections.abc import Iterator
from typing import Any

import hustings as hs
from harness import eventually
from hustings import _core


def steady_config(**settings: Any) -> hs.Config:
    """Settings for tests that are not about failover: no pause of a busy machine causes one."""
    election = hs.ElectionConfig(
        heartbeat_s=0.1, suspicion_min_s=15.0, suspicion_max_s=15.0, lease_s=20.0
    )
    return hs.Config.ci(election=election, **settings)


def inline_with(cluster: Any, **limits: Any) -> Any:
    """Give a new inline cluster these limits, which ``hs.testing.inline`` does not offer."""
    cluster._native.drive_by(None)
    settings = {f"limits.{name}": value for name, value in limits.items()}
    cluster._native = _core.InlineCluster({}, True, settings)
    cluster._native.drive_by(cluster)
    cluster._client = cluster._native.client()
    return cluster


def _running(cluster: hs.Cluster) -> list[Any]:
    """The nodes that a local cluster runs, or the members that a client sees alive."""
    return [node for node in cluster.nodes if node.state in ("running", "alive", "draining")]


def views(cluster: hs.Cluster) -> dict[str, hs.Snapshot]:
    """Return the snapshot of each node that answers, by its name."""
    found = {}
    for node in _running(cluster):
        with contextlib.suppress(hs.HustingsError):
            found[node.name] = cluster.snapshot(node, 1.0)
    return found


def reachable(view: hs.Snapshot) -> int:
    """The first number of ``"2 of 5 voters reachable, need 3"``."""
    return int(view.quorum.split()[0])


def _ready_leader(cluster: hs.Cluster, size: int) -> hs.Leader | None:
    cluster.snapshot(timeout=30)  # fails early if no node answers
    running, seen = _running(cluster), views(cluster)
    leading = [view for view in seen.values() if view.role == "leader"]
    if not size <= len(seen) == len(running) or len(leading) != 1:
        return None
    (first,) = leading
    # A node reports its load over the stream that has carried its functions.
    reporting = {x.id for x in first.members if x.alive and any(x.load.values())}
    is_ready = (
        all(
            view.leader is not None and (view.term, view.leader.name) == (first.term, first.node)
            for view in seen.values()
        )
        and {node.id for node in running} <= reporting
        and reachable(first) == sum(member.voter and member.alive for member in first.members)
        and cluster.events.filter("became_leader", term=first.term)
    )
    return first.leader if is_ready else None


def settle(cluster: hs.Cluster, size: int = 1) -> hs.Leader:
    """Wait until the cluster is ready, and return its leader.

    It is ready when one node leads, all running nodes follow it in one term and have sent it their
    functions, and the client has the election in its history.

    Args:
        cluster: A local cluster or a client.
        size: The number of nodes to wait for, which a client cannot know.
    """
    return eventually(lambda: _ready_leader(cluster, size), 60)


@contextlib.contextmanager
def local_cluster(n: int, **options: Any) -> Iterator[hs.Cluster]:
    """``Cluster.local`` once it is ready; without ``config``, with :func:`steady_config`."""
    with hs.Cluster.local(n, **{"config": steady_config(), **options}) as cluster:
        settle(cluster)
        yield cluster


@contextlib.contextmanager
def connected(*addresses: str, **options: Any) -> Iterator[hs.Cluster]:
    """``Cluster.connect`` once the nodes at all these addresses are ready."""
    with hs.Cluster.connect(*addresses, **{"timeout": 60, **options}) as cluster:
        settle(cluster, len(addresses))
        yield cluster
