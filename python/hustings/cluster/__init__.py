"""``Cluster``, its deployments and its shutdown."""

from .._client.current import current_cluster, has_opened_cluster as has_opened_cluster
from .._client.submission import Submission
from ..errors import NoClusterError as NoClusterError
from .events import MAX_EVENTS, MAX_FAULT_ROWS, MAX_NAMES  # noqa: F401
from .facade import *  # noqa: F403
from .facade import Cluster
from .shutdown import MAX_PRINTED as MAX_PRINTED

Cluster.__module__ = __name__  # pickles and cache keys have it

__all__ = ["Cluster", "Submission", "current_cluster"]
