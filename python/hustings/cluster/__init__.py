"""``Cluster``, its deployments and its shutdown."""

from .facade import (
    CLOSE_TIMEOUT_S,
    MAX_EVENTS,
    MAX_FAULT_ROWS,
    MAX_NAMES,
    MAX_PRINTED,
    MAX_SHOWN,
    ON_EXIT,
    UNNAMED,
    Cluster,
    NoClusterError,
    Submission,
    current_cluster,
    has_opened_cluster,
)

Cluster.__module__ = __name__  # pickles and cache keys have it

__all__ = [
    "CLOSE_TIMEOUT_S",
    "MAX_EVENTS",
    "MAX_FAULT_ROWS",
    "MAX_NAMES",
    "MAX_PRINTED",
    "MAX_SHOWN",
    "ON_EXIT",
    "UNNAMED",
    "Cluster",
    "NoClusterError",
    "Submission",
    "current_cluster",
    "has_opened_cluster",
]
