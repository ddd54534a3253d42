"""Nodes in this process: ``Node``, its groups and its leadership."""

from .facade import Node as Node
from .group import NodeGroup as NodeGroup
from .leadership import Leadership as Leadership

Node.__module__ = __name__  # pickles and cache keys have it
