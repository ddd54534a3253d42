"""Waits for the thread that calls the done callbacks of all futures, one after the other."""

from __future__ import annotations

import threading

from .. import _core


def after_callbacks() -> threading.Event:
    """Return an event that is set when the callbacks of all finished futures have returned."""
    passed = threading.Event()
    _core.after_callbacks(passed.set)
    return passed
