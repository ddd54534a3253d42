"""Pictures of what happened: who led when, how a failover went, how scores and ranks moved, how
fast failovers are, how much work every node held; which node ran what, where nodes stand, and who
stole from whom; which messages an election or a steal took; who wins the elections of a sweep.
Needs matplotlib.

Most take a cluster, nodes, their events, a simulated run, rows or a data frame of rows. Each draws
into ``ax`` or a figure of its own, and returns the axes.
"""

from .burdens import load
from .failovers import failover_cdf
from .gantt import tasks
from .moves import leader_moves
from .overview import picture
from .plane import map, steals
from .scores import scores
from .spacetime import messages
from .timeline import elections
from .winners import fairness, winners

__all__ = [
    "elections",
    "failover_cdf",
    "fairness",
    "leader_moves",
    "load",
    "map",
    "messages",
    "picture",
    "scores",
    "steals",
    "tasks",
    "winners",
]
__dir__ = __all__.copy
