"""Nodes in this process: ``Node``, its groups and its leadership."""

from .facade import *  # noqa: F403
from .facade import Node as Node
from .group import NodeGroup as NodeGroup

Node.__module__ = __name__  # pickles and cache keys have it
