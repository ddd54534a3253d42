"""dask on a cluster: ``dask.compute(x, scheduler=hustings.integrations.dask.get)``."""

from __future__ import annotations

import functools
from collections.abc import Callable, Mapping
from concurrent.futures import Future
from typing import Any

import dask.config  # type: ignore[import-untyped,import-not-found,unused-ignore]
import dask.multiprocessing  # type: ignore[import-untyped,import-not-found,unused-ignore]

from ..cluster import Cluster, current_cluster
from ..executor import Executor

# By default dask shuffles through a folder, which nodes may not share. It decides that when a graph
# is built, so the scheduler cannot. Dask's own distributed client changes the default too.
if dask.config.get("dataframe.shuffle.method", None) is None:
    dask.config.set({"dataframe.shuffle.method": "tasks"})


class _RetryingPool:
    """Lets the exception of a dask task end its attempt. Dask returns it as a result, which no
    cluster would retry."""

    def __init__(self, executor: Executor) -> None:
        self._executor, self._max_workers = executor, executor._max_workers

    def submit(self, run: Callable[..., Any], batch: list[tuple[Any, ...]]) -> Future[Any]:
        """Called by dask. Each task has its key first, and last what packs its exception."""

        # A local function travels by value, so nodes of earlier releases can run it.
        def fail(key: Any, pack: Callable[..., Any], error: BaseException, dumps: Any) -> Any:
            vars(error)["_hustings_dask"] = pack(error, dumps)
            vars(error)["_hustings_dask_key"] = key
            raise error

        def finish(done: Future[Any]) -> None:
            try:
                outcome.set_result(done.result())
            except BaseException as error:
                # Only dask's own pickle restores a class of the script that dask has sent.
                packed = vars(error).pop("_hustings_dask", None)
                key = vars(error).pop("_hustings_dask_key", None)
                if isinstance(packed, bytes):
                    outcome.set_result([(key, packed, True)])
                else:
                    outcome.set_exception(error)

        outcome: Future[Any] = Future()
        tasks = [(*x[:-1], functools.partial(fail, x[0], x[-1])) for x in batch]
        self._executor.submit(run, tasks).add_done_callback(finish)
        return outcome


def get(
    dsk: Mapping[Any, Any],
    keys: Any,
    *,
    cluster: Cluster | None = None,
    num_workers: int | None = None,
    options: Mapping[str, Any] | None = None,
    **how: Any,
) -> Any:
    """Computes ``keys`` of the graph ``dsk``; the signature dask asks of a scheduler.

    Values between tasks pass through this process: fit for graphs whose work outweighs their data.

    Args:
        dsk: A graph.
        keys: A key, or nested lists of keys.
        cluster: Where to run; by default the current cluster.
        num_workers: Tasks the cluster has at once; by default the slots of all live nodes.
        options: Options of the tasks, as of ``Cluster.options``: ``{"retries": 2}``.
        **how: Passed to ``dask.multiprocessing.get``: ``chunksize`` (1 by default) and so on.
    """
    home = cluster if cluster is not None else current_cluster()
    if num_workers is None:
        num_workers = sum(m.slots for m in home.members() if m.alive) or 1
    # Dask's default of six tasks in a call would run six slow ones in one slot.
    how["chunksize"] = how.get("chunksize") or dask.config.get("chunksize", 1)
    if options and options.get("limit") is not None:
        how["chunksize"] = 1  # the limit would count a chunk as one call
    with home.executor(max_workers=num_workers, **(options or {})) as executor:
        pool = _RetryingPool(executor) if options and options.get("retries") else executor
        return dask.multiprocessing.get(dsk, keys, pool=pool, num_workers=num_workers, **how)


__all__ = ["get"]
__dir__ = __all__.copy
