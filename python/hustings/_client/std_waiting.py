"""Lets ``concurrent.futures.wait`` and ``as_completed`` take native futures.

They use three private attributes of a future. These are made only for futures that get there.
"""

from __future__ import annotations

import contextlib
import functools
import threading
import weakref
from concurrent.futures._base import CANCELLED_AND_NOTIFIED, FINISHED, PENDING
from typing import Any

from .._core import Future
from ..errors import WaitTimeoutError
from .std_future import PausingWaiters


class _Mirror:
    """The state of a future. As the standard library expects, it changes only under the condition,
    and the waiters are told in the same step."""

    def __init__(self) -> None:
        self.condition = threading.Condition()
        self.state = PENDING
        self.waiters = PausingWaiters()

    def settle(self, future: Future[Any]) -> None:
        """Note that the future is done."""
        with self.condition:
            if self.state != PENDING:
                return
            self.state = CANCELLED_AND_NOTIFIED if future.cancelled() else FINISHED
            for waiter in self.waiters:
                if future.cancelled():
                    waiter.add_cancelled(future)
                elif future.state == "succeeded":
                    waiter.add_result(future)
                else:
                    waiter.add_exception(future)


_mirrors: weakref.WeakKeyDictionary[Future[Any], _Mirror] = weakref.WeakKeyDictionary()


def _mirror_of(future: Future[Any]) -> _Mirror:
    mirror = _mirrors.get(future)
    if mirror is None:
        mirror = _mirrors.setdefault(future, _Mirror())
        future._notify(functools.partial(_settle_if_alive, mirror, weakref.ref(future)))
    return mirror


def _settle_if_alive(mirror: _Mirror, reference: weakref.ref[Future[Any]]) -> None:
    if (future := reference()) is not None:
        mirror.settle(future)


def _condition_of(future: Future[Any]) -> threading.Condition:
    mirror = _mirror_of(future)
    # Its callback may still be queued.
    if future._is_settled():
        mirror.settle(future)
    return mirror.condition


def _waiters_of(future: Future[Any]) -> list[Any]:
    # The clock of an inline cluster moves only for those who wait.
    with contextlib.suppress(WaitTimeoutError):
        future._finish()
    return _mirror_of(future).waiters


def install() -> None:
    """Add the attributes to the native class."""
    native: Any = Future
    native._condition = property(_condition_of)
    native._state = property(lambda future: _mirror_of(future).state)
    native._waiters = property(_waiters_of)
