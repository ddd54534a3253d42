"""Repairs the private locks of ``logging`` after a thread was interrupted."""

import logging


def release() -> None:
    """Releases the locks of ``logging`` that this thread holds. An interrupt between ``acquire()``
    and its ``try`` leaves one locked for the whole process."""
    handlers = [held() for held in list(getattr(logging, "_handlerList", ()))]
    for lock in [getattr(logging, "_lock", None), *(getattr(x, "lock", None) for x in handlers)]:
        while lock is not None and getattr(lock, "_is_owned", bool)():
            lock.release()
