"""Data directories with every kind of unfinished work: written by one release, finished by another.

    python - write FIXTURE.tgz [--snapshot] < stored_state.py
    python stored_state.py open FIXTURE.tgz [--ports A,B,C,D] [--dead VOTER]

Run ``write`` with the release that stores, from stdin, so that the stored code has no file paths.
``open`` runs with any later release and exits with 1 if anything is lost or wrong. It does not
start the voter ``--dead``, which is b or c.

All tasks wait for a node with the label zone=later, so a fixture never expires. Functions sent by
value are bytecode of the Python version that wrote them (see expected.json), and are skipped on any
other version.
"""

import contextlib
import json
import os
import pathlib
import subprocess
import sys
import tarfile
import tempfile
import time

import hustings as hs

PORTS = (
    sys.argv[sys.argv.index("--ports") + 1] if "--ports" in sys.argv else "17410,17411,17412,17413"
)
*ADDRESSES, WORKER = (f"127.0.0.1:{port}" for port in PORTS.split(","))
DEAD = sys.argv[sys.argv.index("--dead") + 1] if "--dead" in sys.argv else None
PYTHON = f"{sys.version_info.major}.{sys.version_info.minor}"
APP = """
import os, pathlib, time
import hustings as hs

@hs.task(name="add")
def add(a, b): return a + b

@hs.task(name="size")
def size(data): return len(data)

@hs.task(name="zeros")
def zeros(n): return bytes(n)

@hs.task(name="two_steps")
def two_steps():
    first = hs.get_context().step(os.getenv, "ERA")
    large = hs.get_context().step(str, os.environ["ERA"] * 50_000)
    if os.environ["ERA"] == "old":
        pathlib.Path("stepped").touch()
        time.sleep(600)
    return [first, large[:3], os.environ["ERA"]]
"""


@contextlib.contextmanager
def nodes(era, env=()):
    """Start three voters here, and yield a function that adds the node which the tasks wait for."""
    started = []

    def start(*flags):
        command = [
            sys.executable,
            "-m",
            "hustings",
            "node",
            "--tasks",
            "app",
            "--allow-pickle",
            *flags,
        ]
        with open(f"node{len(started)}.log", "w") as log:
            started.append(
                subprocess.Popen(
                    command, stdout=log, stderr=log, env={**os.environ, **dict(env), "ERA": era}
                )
            )
        return started[-1]

    try:
        for name, address in zip("abc", ADDRESSES, strict=True):
            if name == DEAD:
                continue
            start(
                "--name",
                name,
                "--listen",
                address,
                "--voters",
                "3",
                "--join",
                ",".join(ADDRESSES),
                "--data-dir",
                f"data/{name}",
            )
        yield lambda: start(
            "--name",
            era,
            "--listen",
            WORKER,
            "--join",
            ADDRESSES[0],
            "--label",
            "zone=later",
            "--slots",
            "4",
        )
    finally:
        for process in started:
            process.kill()
            process.wait()


class Order:
    def __init__(self, items):
        self.items = items


def price(order):
    return order.items * RATE


RATE = 7


def write(fixture, snapshot):
    pathlib.Path("app.py").write_text(APP)
    os.mkdir("data")
    named, by_value = {}, {}
    with nodes("old", {"HUSTINGS_LIMITS__LOG_ENTRIES": "100"} if snapshot else {}) as add_node:  # noqa: SIM117
        with hs.Cluster.connect(*ADDRESSES, timeout=60, allow_pickle=True) as cluster:

            def later(**options):
                return cluster.options(labels={"zone": "later"}, **options)

            worker = add_node()
            named[later().submit("two_steps").task_id] = ["old", "old", "new"]
            while not os.path.exists("stepped"):
                time.sleep(0.05)
            worker.kill()
            time.sleep(4)
            for i in range(40):
                named[
                    later(codec=("pickle", "safe", "json")[i % 3], priority=i % 10)
                    .submit("add", i, 1)
                    .task_id
                ] = i + 1
            for i in range(10):
                named[
                    later(limit=hs.Limit("api", concurrent=2), key=f"k{i}", retries=2)
                    .submit("add", i, 2)
                    .task_id
                ] = i + 2
            named[later().submit("size", b"x" * 300_000).task_id] = 300_000
            named[later().submit("size", cluster.put(b"y" * 2_000_000)).task_id] = 2_000_000
            finished = cluster.submit("zeros", 200_000)
            finished.result(60)
            named[later().submit("size", finished).task_id] = 200_000
            parent = later().submit("add", 20, 1)
            named[cluster.submit("add", parent, parent).task_id] = 42
            named[cluster.options(after=[parent], delay=1).submit("add", 1, 1).task_id] = 2
            offset = 5
            by_value[later().submit(price, Order(6)).task_id] = 42
            by_value[later().submit(lambda x: x + offset, 1).task_id] = 6
            cluster.schedule(
                "add", 2, 3, cron="0 6 1 1 *", tz="Europe/Paris", name="yearly"
            ).pause()
            for i in range(300 * snapshot):
                cluster.submit("add", i, i).result(60)
            cluster.flush(60)
            time.sleep(1)
    expected = {
        "python": PYTHON,
        "named": {str(k): v for k, v in named.items()},
        "by_value": {str(k): v for k, v in by_value.items()},
    }
    pathlib.Path("expected.json").write_text(json.dumps(expected))
    with tarfile.open(fixture, "w:gz") as tar:
        for name in ("data", "app.py", "expected.json"):
            tar.add(name)


def finish(fixture):
    with tarfile.open(fixture) as tar:
        tar.extractall(filter="data")
    expected = json.loads(pathlib.Path("expected.json").read_text())
    wanted = expected["named"] | (expected["by_value"] if expected["python"] == PYTHON else {})
    wrong = []
    with (
        nodes("new") as add_node,
        hs.Cluster.connect(*ADDRESSES, timeout=60, allow_pickle=True) as cluster,
    ):
        cluster.wait_leader(60)
        add_node()
        for task, value in wanted.items():
            try:
                got = cluster.future(task).result(5 if wrong else 60)
            except Exception as error:
                got = error
            if got != value:
                wrong.append(f"{value!r} came as {got!r:.120}")
        if [schedule.run_now().result(60) for schedule in cluster.schedules()] != [5]:
            wrong.append("the schedule")
        if cluster.options(client="new").submit("add", 1, 2).result(60) != 3:
            wrong.append("a new task")
        if (level := cluster._client.status()["feature_level"]) < 19:
            wrong.append(f"the feature level {level}")
    print(f"{len(wanted)} tasks and a schedule stored: {len(wrong)} lost or wrong", *wrong[:3])
    return bool(wrong)


if __name__ == "__main__":
    path = os.path.abspath(sys.argv[2])
    # The runners of killed nodes may still write bytecode while the folder is removed.
    with tempfile.TemporaryDirectory(ignore_cleanup_errors=True) as folder:
        os.chdir(folder)
        sys.exit(write(path, "--snapshot" in sys.argv) if sys.argv[1] == "write" else finish(path))
