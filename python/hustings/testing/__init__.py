"""Tasks in unit tests, without a cluster: they run on the spot, in the thread that submits them.

>>> import hustings as hs
>>> @hs.task(retries=2, backoff=60)
... def flaky(seen: list[int]) -> int:
...     return len(seen)
>>> with hs.testing.inline():
...     flaky.submit([1, 2]).result()
2
"""

from __future__ import annotations

import os
from collections.abc import Sequence

from .._base.durations import Duration
from .._client.submission import BaseCluster
from . import checking, journal_files
from .inline_cluster import InlineCluster
from .report import CheckReport, Finding


def inline(
    *, tasks: Sequence[str] = (), allow_pickle: bool = True, client: str | None = None
) -> InlineCluster:
    """A cluster for unit tests: ``with hs.testing.inline(): ...``, or as a fixture.

    Within it ``submit`` runs the task at once, in this thread and process, so that mocks, database
    transactions and debuggers work. Its arguments, its function and its result are encoded, sent
    and checked as for a cluster; retries, delays, keys, ids and deadlines are decided by the same
    code. There are no nodes, and waiting for a result advances a simulated clock.

    Args:
        tasks: Modules whose tasks are known by their names, as ``--tasks``.
        allow_pickle: If false, it refuses what a node without pickle refuses. Without ``tasks``, it
            then knows the tasks of all modules that are imported so far.
        client: The name of its client, as for ``Cluster.connect``.
    """
    return InlineCluster(tasks=tasks, allow_pickle=allow_pickle, client=client)


def check(
    source: BaseCluster | str | os.PathLike[str],
    *,
    tasks: Sequence[str],
    skip: Sequence[str] = (),
    allow_pickle: bool = False,
    replay_timeout: Duration = 30.0,
) -> CheckReport:
    """Say what the code of this process would do to unfinished work, as ``hustings check`` does.

    Workflows are replayed up to their last recorded call, so their code outside of steps runs. The
    arguments of other tasks and of schedules are bound to the new signatures, which are compared
    with those that the nodes have registered.

    Args:
        source: A cluster, or a file of :func:`save_journals`.
        tasks: The modules of the new code, as ``--tasks``.
        skip: Patterns for the names of functions that are left out, such as ``"gpu.*"``.
        allow_pickle: Whether pickled values are read, which runs their code.
        replay_timeout: The time for each replay.

    Raises:
        ConfigError: A module cannot be imported, or the file cannot be read.
    """
    return checking.check(
        source, tasks, skip=skip, allow_pickle=allow_pickle, replay_timeout=replay_timeout
    )


def save_journals(cluster: BaseCluster, path: str | os.PathLike[str]) -> int:
    """Write the unfinished tasks and the schedules of a cluster, also of an inline one, to a file
    for :func:`check`. Return their number. The file has their arguments and stored results."""
    return journal_files.write(path, cluster._client.saved_calls(checking.REQUEST_TIMEOUT_S))


__all__ = ["CheckReport", "Finding", "InlineCluster", "check", "inline", "save_journals"]
__dir__ = __all__.copy
