"""Three kinds of work that a cluster may have at its end. Each leaves a file when it is done."""

import time
from pathlib import Path

import hustings as hs


def touch(folder, name):
    Path(folder, name).touch()


@hs.task
def runs(folder):
    touch(folder, "began")
    while not Path(folder, "gate").exists():
        time.sleep(0.01)
    time.sleep(0.2)
    touch(folder, "runs.done")


@hs.task
def waits(folder):
    touch(folder, "waits.done")


@hs.workflow
def sleeps(folder, seconds):
    context = hs.get_context()
    context.step(touch, folder, "debited")
    context.sleep(seconds)
    context.step(touch, folder, "sleeps.done")


def submit_all(cluster, folder, seconds):
    """Return when a cluster with one slot has accepted all three, and ``runs`` has begun."""
    for call in ((sleeps, folder, seconds), (runs, folder), (waits, folder)):
        future = cluster.submit(*call) if cluster else call[0].submit(*call[1:])
        future.accepted(60)
    while not Path(folder, "began").exists():
        time.sleep(0.01)
