"""``Cluster``, its deployments and its shutdown."""

from .._client.current import current_cluster
from .._client.submission import Submission
from .facade import Cluster

Cluster.__module__ = __name__  # pickles and cache keys have it

__all__ = ["Cluster", "Submission", "current_cluster"]
