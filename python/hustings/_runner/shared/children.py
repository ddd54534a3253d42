"""Waits for the acceptance of one call's children, while all calls share a client."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

from ..._core import Future
from ...errors import HustingsError, UnacceptedError
from .. import running

_unseen: set[str] = set()
"""The refused children whose futures nobody had read when the client was last asked."""
_LEAST_KEPT = 64


class Unaccepted:
    """The children that are not known to be accepted."""

    __slots__ = ("_most", "futures", "may_share")

    def __init__(self) -> None:
        self.futures: list[Future[Any]] = []
        self._most = _LEAST_KEPT
        self.may_share = False
        """Some child has ``concurrency=``."""

    def submit(self, send: Callable[..., Future[Any]], /, *args: Any, **kwargs: Any) -> Future[Any]:
        """Submit a child by ``send``."""
        if len(self.futures) >= self._most:  # a future keeps its result
            self._forget_accepted()
            self._most = 2 * len(self.futures) + _LEAST_KEPT
        future = send(*args, **kwargs)
        self.futures.append(future)
        return future

    def _forget_accepted(self) -> None:
        self.futures = [x for x in self.futures if x.state in ("submitted", "rejected")]

    async def answered(self) -> None:
        """Wait until the cluster has accepted or refused each."""
        for future in list(self.futures):
            if future.state == "submitted":
                try:
                    await future.accepted_async()
                except HustingsError:
                    _unseen.add(future._id)

    def flush(self) -> None:
        """Like ``answered``. Raise a refusal that the call has not seen."""
        if not self.futures:
            return
        self._forget_accepted()
        futures, self.futures = self.futures, []
        if any(future.state == "rejected" for future in futures):
            assert running.cluster is not None
            try:
                running.cluster.flush(running.CHILDREN_TIMEOUT_S)
            except UnacceptedError as error:
                _unseen.update(error.task_ids)
        open_ones = [x for x in futures if x.state == "submitted" or x._id in _unseen]
        _unseen.difference_update(future._id for future in futures)
        for future in open_ones:
            future.accepted()
