"""Nodes in this process: ``Node``, its groups and its leadership."""

from .facade import (
    MAX_SLOTS,
    MAX_VOTERS,
    Leadership,
    Node,
    Position,
    check_data_dir,
    check_endpoint,
    check_founders,
    check_position,
    check_slots,
    check_voters,
    cores,
    default_name,
)
from .group import NodeGroup

Node.__module__ = __name__  # pickles and cache keys have it

__all__ = [
    "MAX_SLOTS",
    "MAX_VOTERS",
    "Leadership",
    "Node",
    "NodeGroup",
    "Position",
    "check_data_dir",
    "check_endpoint",
    "check_founders",
    "check_position",
    "check_slots",
    "check_voters",
    "cores",
    "default_name",
]
