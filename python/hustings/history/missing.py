"""Describes nodes that lack a common log."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any


def describe_clusters(survey: Mapping[str, Any]) -> str:
    """Name the clusters whose logs the surveyed nodes have, and the remedy; empty for just one."""
    clusters: dict[str, list[str]] = {}
    for node in survey["nodes"]:
        if node["last_log"]:
            clusters.setdefault(node["cluster_id"], []).append(
                f"{node['name']} at {node['address']}"
            )
    if len(clusters) < 2:
        return ""
    logs = "; ".join(f"{', '.join(nodes)}: {cluster}" for cluster, nodes in clusters.items())
    return (
        f"the nodes have the logs of different clusters ({logs}), each with its own accepted work. "
        "Choose one; stop the nodes of the others, and start them with empty data directories"
    )
