"""Ctrl-C in a wait for tasks."""

from __future__ import annotations

import concurrent.futures
import signal
import traceback
from typing import Any

import pytest

import hustings as hs

WAITS = {
    "result": lambda cluster, future: future.result(),
    "exception": lambda cluster, future: future.exception(),
    "gather": lambda cluster, future: hs.gather(future),
    "wait": lambda cluster, future: hs.wait([future]),
    "as_completed": lambda cluster, future: next(hs.as_completed([future])),
    "standard wait": lambda cluster, future: concurrent.futures.wait([future]),
    "wait_idle": lambda cluster, future: cluster.wait_idle(600),
    "map": lambda cluster, future: list(cluster.options(delay="1h").map(abs, [1])),
}


def interrupt(wait: Any, *arguments: Any) -> str:
    """Return the last line of the traceback."""

    def on_timer(number: int, frame: Any) -> None:
        # On a busy machine the wait may not have begun. It has if it stays at one place.
        places.append((frame.f_code, frame.f_lasti))
        if places[-3:] == places[-1:] * 3:
            signal.setitimer(signal.ITIMER_REAL, 0)
            raise KeyboardInterrupt

    places: list[object] = []
    before = signal.signal(signal.SIGALRM, on_timer)
    timer = signal.setitimer(signal.ITIMER_REAL, 0.05, 0.05)
    try:
        with pytest.raises(KeyboardInterrupt) as caught:
            wait(*arguments)
    finally:
        signal.signal(signal.SIGALRM, before)
        signal.setitimer(signal.ITIMER_REAL, *timer)
    return traceback.format_exception_only(caught.value)[-1]


@pytest.mark.matrix
@pytest.mark.parametrize("name", WAITS)
def test_an_interrupted_wait_cancels_no_other_task_and_says_how_to(name, cluster) -> None:
    future = cluster.options(delay="1h").submit(abs, -1)
    said = interrupt(WAITS[name], cluster, future)
    assert "cluster.cancel_all(client=cluster.client_name, kill=True)" in said
    assert ("cancelled its own calls" in said) == (name == "map")
    assert future.task_id in cluster.cancel_all(client=cluster.client_name, kill=True)
