"""Stops and starts three voters in a given order, and does what `hustings status` then says.

`restart_orders.py memory 1` tries all 90 orders, and `restart_orders.py disk 7` every seventh.
"""

import contextlib
import itertools
import json
import shlex
import sys
import tempfile
from collections import Counter
from pathlib import Path

import hustings as hs
from harness import TASKS, eventually, run_command
from processes import Group, Spec

ORDERS = sorted(set(itertools.permutations((0, 0, 1, 1, 2, 2))))
"""The first mention of a voter stops it, the second one starts it. Voter 0 leads at first."""


def is_whole(client):
    """Whether three live voters follow one leader."""
    with contextlib.suppress(hs.HustingsError):
        now = client.snapshot()
        voters = [member.alive for member in now.members if member.voter]
        return now.leader is not None and voters == [True] * 3
    return False


def follow_status(group):
    """Run the command that `status` prints, if any. Return whether it has changed something."""
    told = run_command("status", "--connect", ",".join(group.places), "--json")
    needed = json.loads(told.stdout or "{}").get("needed") or {}
    if not needed.get("command"):
        return False
    return run_command(*shlex.split(needed["command"])[1:]).returncode == 0


def try_order(group, client, order, *, is_orderly, is_patient):
    """Return how the cluster came back, and whether a task that it had accepted is still there.
    A patient operator lets the cluster come back whenever all voters run."""
    marker = client.options(delay="1h").submit("fault_tasks.echo", "later")
    marker.accepted(60)
    leader = client.wait_leader(60).name
    voters = sorted(group, key=lambda node: node.name != leader)
    forced = []

    def works():
        assert all(node.alive for node in group), [node.last_words() for node in group]
        if is_whole(client):
            return True
        if not group.spec.disk:
            forced.append(follow_status(group))
        return False

    for voter in (voters[at] for at in order):
        if not voter.alive:
            voter.start()
            if is_patient and all(node.alive for node in group):
                eventually(works, 60)
        elif is_orderly:
            voter.terminate()
            voter.wait()
        else:
            voter.kill()
    eventually(works, 60)
    assert client.submit("fault_tasks.echo", "now").result(60) == "now"
    is_kept = marker.task_id in {task["task_id"] for task in client.tasks("pending")}
    if is_kept:
        assert marker.cancel()
    else:
        assert not group.spec.disk
        assert isinstance(marker.exception(60), hs.TaskLostError)
    return "forced" if any(forced) else "by itself", "kept" if is_kept else "lost"


def try_orders(folder, orders, *, disk, is_patient=False):
    """Try the orders on one cluster, with SIGKILL and SIGTERM in turn, and count the outcomes."""
    spec = Spec(folder, tasks=["fault_tasks"], disk=disk, slots=1, grace_s=1, cwd=TASKS)
    seen = Counter()
    with Group(spec) as group, hs.Cluster.connect(*group.places, timeout=60) as client:
        eventually(lambda: is_whole(client), 60)
        for turn, order in enumerate(orders):
            try:
                manner = {"is_orderly": turn % 2 == 1, "is_patient": is_patient}
                seen[try_order(group, client, order, **manner)] += 1
            except Exception as error:
                error.add_note(f"order {order}: {[node.last_words() for node in group]}")
                raise
    return seen


if __name__ == "__main__":
    orders, disk = ORDERS[:: int(sys.argv[2])], sys.argv[1] == "disk"
    for patient in (False, True):
        with tempfile.TemporaryDirectory() as place:
            print(try_orders(Path(place), orders, disk=disk, is_patient=patient))
