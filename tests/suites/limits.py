"""Takes each limit on a count to 90 %, kills the leader, and restarts all voters from their disks.

    python tests/suites/limits.py [--share 0.9] [NAME ...]

Prints the rows of the table in docs/performance.md. Fails if anything is missing afterwards, or if
there is an election without a cause.
"""

from __future__ import annotations

import argparse
import contextlib
import json
import subprocess
import sys
import tempfile
import time
from concurrent.futures import ThreadPoolExecutor

import psutil

import hustings as hs

PATIENCE_S = 300
BATCH = 20_000
WORKERS, WORKERS_IN_A_PROCESS = 400, 50
ABSENT = {"pool": "absent"}
ELECTION_KINDS = (
    "fault",
    "suspected",
    "campaigned",
    "became_leader",
    "stepped_down",
    "handover_started",
)


def same(x):
    return x


@hs.workflow
def steps(count):
    ctx = hs.get_context()
    total = sum(ctx.step(same, i) for i in range(count))
    return total + ctx.wait_for("go")


@hs.workflow(concurrency=500)
async def sleeper(number):
    await hs.get_context().sleep(86_400)


def until(condition, seconds=PATIENCE_S):
    end = time.monotonic() + seconds
    while not condition():
        assert time.monotonic() < end, f"waited {seconds} s"
        time.sleep(0.5)


def connect(cluster):
    return hs.Cluster.connect(*[node.address for node in cluster.nodes], allow_pickle=True)


def leave(cluster, count, submit, **options):
    """Submit from a client that closes, as the many clients of a service would."""
    with connect(cluster) as other:
        target = other.options(**options) if options else other
        for i in range(count):
            submit(target, i)
            if i % BATCH == 0:
                other.flush(PATIENCE_S)
        other.flush(PATIENCE_S)


def finish(target, count):
    """Run so many tasks, and return the id of the first."""
    first = target.submit(same, -1)
    first.result(PATIENCE_S)
    for start in range(1, count, BATCH):
        numbers = range(start, min(count, start + BATCH))
        hs.gather(*[target.submit(same, i) for i in numbers], timeout=PATIENCE_S)
    return first.task_id


# Each of these fills the cluster, yields, and checks after the faults that all is still there.


def tasks(cluster, count):
    leave(cluster, count, lambda other, i: other.submit(abs, i), labels=ABSENT)
    cluster.pause_function("builtins.abs")
    until(lambda: command(cluster, "status")["paused_functions"] == {"builtins.abs": count})
    cluster.resume_function("builtins.abs")
    yield
    cluster.cancel_all(name="abs")
    assert cluster.metrics()["cancelled"] == count


def outcomes(cluster, count):
    first = finish(cluster, count)
    yield
    assert cluster.future(first).result(PATIENCE_S) == -1


def ids(cluster, count):
    first = finish(cluster.options(keep=1), count)
    yield
    until(lambda: "not kept any more" in str(cluster.why(first)))


def cache_entries(cluster, count):
    finish(cluster.options(cache=True), count)
    yield
    cleared = cluster.clear_cache(timeout=PATIENCE_S)
    assert cleared == count, cleared


def inputs(cluster, count):
    parts = [cluster.options(labels=ABSENT).submit(same, i) for i in range(count)]
    total = cluster.submit(sum, parts)
    cluster.flush(PATIENCE_S)
    yield
    cluster.add_node(labels=ABSENT)
    assert total.result(PATIENCE_S) == sum(range(count))


def keys(cluster, count):
    def submit(other, i):
        limit = hs.Limit(f"customer-{i}", concurrent=1)
        other.options(labels=ABSENT, limit=limit, key=f"order-{i}").submit(abs, i)

    leave(cluster, count, submit)
    yield
    assert command(cluster, "status")["limited_keys"] == count
    cluster.add_node(labels=ABSENT)
    cluster.wait_idle(PATIENCE_S)


def calls(cluster, count):
    run = cluster.submit(steps, count)
    until(lambda: cluster.metrics()["delayed"], 10 * PATIENCE_S)
    yield
    cluster.signal(run, "go", 1)
    assert run.result(PATIENCE_S) == sum(range(count)) + 1


def schedules(cluster, count):
    for i in range(count):
        cluster.schedule(same, i, every=10, name=f"report-{i}")
    yield
    runs = {one.name: one.runs for one in cluster.schedules()}
    assert len(runs) == count
    until(lambda: all(one.runs > runs[one.name] for one in cluster.schedules()))


def sleeping_workflows(cluster, count):
    leave(cluster, count, lambda other, i: other.submit(sleeper, i))
    until(lambda: cluster.metrics()["delayed"] == count, 30 * PATIENCE_S)
    yield
    until(lambda: cluster.metrics()["delayed"] == count)


def workers(cluster, count):
    def are_all_there():
        return sum(member.alive for member in cluster.members()) == count + len(cluster.nodes)

    with contextlib.ExitStack() as stack:
        for first in range(0, count, WORKERS_IN_A_PROCESS):
            numbers = [first, min(count, first + WORKERS_IN_A_PROCESS)]
            told = json.dumps([numbers, [node.address for node in cluster.nodes]])
            process = subprocess.Popen([sys.executable, __file__, "--serve", told])
            stack.callback(stack.enter_context(process).kill)
        until(are_all_there)
        yield
        until(are_all_there)
        each = [cluster.options(labels={"number": str(i)}, run_in="thread") for i in range(count)]
        assert sum(hs.gather(*[x.submit(abs, 1) for x in each], timeout=PATIENCE_S)) == count


def serve(numbers, addresses):
    options = {"join": addresses, "slots": 1, "allow_pickle": True, "allow_threads": True}
    config = hs.Config(limits=hs.Limits(ready_runners=0))
    nodes = [
        hs.Node(f"w{i}", labels={"number": str(i)}, config=config, **options).start(PATIENCE_S)
        for i in range(*numbers)
    ]
    time.sleep(len(nodes) * PATIENCE_S)


LIMITS = {
    tasks: 1_000_000,
    outcomes: 1_000_000,
    ids: 2_000_000,
    cache_entries: 1_000_000,
    inputs: 10_000,
    keys: 100_000,
    calls: 100_000,
    schedules: 1_000,
    workers: WORKERS / 0.9,
    sleeping_workflows: 1_000_000,
}


def command(cluster, *words):
    address = cluster.wait_leader(PATIENCE_S).address
    line = [sys.executable, "-m", "hustings", *words, "--json", "--connect", address]
    told = subprocess.run(line, capture_output=True, text=True, timeout=PATIENCE_S)
    assert told.returncode == 0, told.stderr
    return json.loads(told.stdout)


def seconds_to_a_result(cluster, fault):
    began = time.monotonic()
    fault()
    assert cluster.options(labels={"pool": "voters"}).submit(same, 7).result(PATIENCE_S) == 7
    took = time.monotonic() - began
    assert command(cluster, "status")["counters"]["accepted"]
    assert command(cluster, "tasks")
    return took


def restart_all(cluster):
    for node in cluster.nodes:
        if node.state == "running":
            cluster.kill(node)
    with ThreadPoolExecutor() as threads:
        list(threads.map(cluster.restart, cluster.nodes))


def print_elections(cluster):
    for row in cluster.events:
        if row["kind"] in ELECTION_KINDS:
            print(*row.values(), file=sys.stderr)


def measure(fill, count):
    """Return the row of one limit, and the elections without a cause."""
    options = {"isolated": True, "slots": 1, "labels": [{"pool": "voters"}] * 3}
    with (
        tempfile.TemporaryDirectory() as folder,
        hs.Cluster.local(3, data_dir=folder, on_exit="cancel", **options) as cluster,
    ):
        hs.gather(*[cluster.submit(time.sleep, 0.2) for _ in range(6)], timeout=PATIENCE_S)
        first = cluster.wait_leader(PATIENCE_S).term
        with contextlib.contextmanager(fill)(cluster, count):
            memory = max(psutil.Process(node.pid).memory_info().rss for node in cluster.nodes)
            leader = cluster.wait_leader(PATIENCE_S)
            failover = seconds_to_a_result(cluster, lambda: cluster.kill(leader))
            extra = [leader.term - first, cluster.term - leader.term - 1]
            if any(extra):
                print_elections(cluster)
            restart = seconds_to_a_result(cluster, lambda: restart_all(cluster))
            restarted = cluster.term
        extra.append(cluster.term - restarted)
        for node in cluster.nodes:
            cluster.kill(node)
    name, size = fill.__name__.replace("_", " "), f"{count:,}".replace(",", " ")
    return f"| {name} | {size} | {memory >> 20} MiB | {failover:.2f} s | {restart:.0f} s |", extra


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("names", nargs="*")
    parser.add_argument("--share", type=float, default=0.9)
    parser.add_argument("--serve", type=json.loads, help=argparse.SUPPRESS)
    arguments = parser.parse_args()
    if arguments.serve:
        return serve(*arguments.serve)
    by_name, disturbed = {fill.__name__: fill for fill in LIMITS}, {}
    for name in arguments.names or by_name:
        row, extra = measure(by_name[name], round(LIMITS[by_name[name]] * arguments.share))
        print(row, flush=True)
        if any(extra):
            disturbed[name] = extra
    assert not disturbed, f"extra elections while filling, failing over and checking: {disturbed}"
    return None


if __name__ == "__main__":
    main()
