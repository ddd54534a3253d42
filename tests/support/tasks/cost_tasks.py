"""Tasks that count what tasks and steps cost in their runner."""

import gc
import os
import sys
import threading
from pathlib import Path

import hustings as hs


class _Counter:
    calls = 0

    def __call__(self, frame, event, argument):
        self.calls += event == "call"


def begin_count():
    sys.setprofile(_Counter())


def end_count():
    """Return the calls of Python functions in this thread since ``begin_count``."""
    counter = sys.getprofile()
    sys.setprofile(None)
    return counter.calls


def same(value):
    return value


def _wakeups_of_other_threads():
    others = set(os.listdir("/proc/self/task")) - {str(threading.get_native_id())}
    texts = (Path(f"/proc/self/task/{thread}/status").read_text() for thread in others)
    return sum(int(text.split("\nvoluntary_ctxt_switches:")[1].split()[0]) for text in texts)


@hs.workflow
def cost_of_steps(steps):
    """Return the calls and the wake-ups for each step."""
    ctx = hs.get_context()
    ctx.step(same, -1)
    before = _wakeups_of_other_threads()
    begin_count()
    for number in range(steps):
        ctx.step(same, number)
    return end_count() / steps, (_wakeups_of_other_threads() - before) / steps


def ids_of_values(*_):
    """Return the ids of the large values that this runner has mapped."""
    names = (x.split()[0] for x in Path("/proc/self/maps").read_text().split("memfd:hustings-")[1:])
    return [bytes.fromhex(name) for name in names if name != "batch"]


@hs.task(concurrency=100)
async def count_cycles(collects):
    """Return the objects that only a garbage collection frees, and make no other."""
    gc.disable()
    return gc.collect() if collects else 0
