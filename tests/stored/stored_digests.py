"""Data directories and a backup whose contents are found by digests: written by one release,
finished by another.

    python stored_digests.py write FIXTURE.tgz [--snapshot]
    python stored_digests.py open FIXTURE.tgz [--ports A,B,C,D]

``open`` runs with any later release and exits with 1 if anything is lost or wrong.
They hold suspended workflows with many types of arguments, cached calls, and typed values. Each
step, child and cached call returns the era in which it ran, so one that runs again shows in the
result.
"""

import json
import os
import pathlib
import subprocess
import sys
import tarfile
import tempfile
import time

from stored_state import ADDRESSES, WORKER, nodes

import hustings as hs

APP = """
import asyncio, dataclasses, datetime, decimal, enum, os, sqlite3, uuid
import hustings as hs, numpy, pydantic

class Size(enum.Enum):
    SMALL = 1

@dataclasses.dataclass
class Item:
    size: Size

class Order(pydantic.BaseModel):
    items: list[Item]

DATA = [None, True, 2**60, -0.5, "z\\u00fc", b"\\0", (1, [2]), {"b": 1, "a": 2}, {"x", "y"},
        "x" * 200_000, decimal.Decimal("1.50"), datetime.date(2026, 1, 2), uuid.UUID(int=7),
        numpy.arange(6).reshape(2, 3).T]
ORDER = Order(items=[Item(Size.SMALL)])

def era(value=None, other=3): return os.environ["ERA"]
async def async_era(n): return era()

@hs.task(name="child")
def child(value): return era()

@hs.workflow(name="strict")
def strict(order: Order):
    ctx = hs.get_context()
    values = [*DATA, order, order.items[0], Size.SMALL, sqlite3.connect(":memory:")]
    seen = [ctx.step(era, value) for value in values]
    seen += [ctx.step(era, ctx.now()), ctx.step(lambda: era(order))]
    seen += [ctx.named_step("named", era, os.getpid())]
    seen += [child.submit(value).result() for value in DATA]
    ctx.sleep(0.1)
    return [*set(seen), ctx.patched("patch"), order == ORDER, ctx.wait_for("go"), ctx.step(era)]

@hs.workflow(name="branches", concurrency=10)
async def branches():
    ctx = hs.get_context()
    async def branch(n):
        return [await ctx.step(async_era, n), await child.submit(n)]
    return [*await asyncio.gather(branch(2), branch(3)), await ctx.wait_for("go")]
"""
CLI = [sys.executable, "-m", "hustings"]


def cached_eras(cluster):
    import app

    return {cluster.options(cache="v1").submit("child", value).result(60) for value in app.DATA}


def write(fixture, snapshot):
    os.mkdir("data")
    pathlib.Path("app.py").write_text(APP)
    import app

    with nodes("old", {"HUSTINGS_LIMITS__LOG_ENTRIES": "100"} if snapshot else {}):  # noqa: SIM117
        with hs.Cluster.connect(*ADDRESSES, timeout=60) as cluster:
            wanted = {
                cluster.submit("strict", app.ORDER).task_id: ["old", True, True, "go", "new"],
                cluster.submit("branches").task_id: [["old", "old"], ["old", "old"], "go"],
            }
            while sum("go" in str(row["waits_for"]) for row in cluster.tasks()) < 2:
                time.sleep(0.1)
            assert cached_eras(cluster) == {"old"}
            for i in range(300 * snapshot):
                cluster.submit("child", i).result(60)
            time.sleep(2)
            subprocess.run([*CLI, "backup", "all.backup", "--connect", ADDRESSES[0]], check=True)
    pathlib.Path("expected.json").write_text(
        json.dumps({str(task): value for task, value in wanted.items()})
    )
    with tarfile.open(fixture, "w:gz") as tar:
        for name in ("data", "all.backup", "app.py", "expected.json"):
            tar.add(name)


def differences(*addresses):
    with hs.Cluster.connect(*addresses, timeout=60) as cluster:
        cluster.wait_leader(60)
        for task, value in json.loads(pathlib.Path("expected.json").read_text()).items():
            try:
                cluster.signal(task, "go", "go")
                got = cluster.future(task).result(60)
            except Exception as error:
                got = error
            if got != value:
                yield f"{value!r} came as {got!r:.200}"
        if cached_eras(cluster) != {"old"}:
            yield "a cached call ran again"


def finish(fixture):
    with tarfile.open(fixture) as tar:
        tar.extractall(filter="data")
    with nodes("new"):
        wrong = list(differences(*ADDRESSES))
    subprocess.run(
        [*CLI, "restore", "all.backup", "--data-dir", "restored"],
        check=True,
        stdout=subprocess.DEVNULL,
    )
    command = [
        *CLI,
        "node",
        "--tasks",
        "app",
        "--allow-pickle",
        "--data-dir",
        "restored",
        "--listen",
        WORKER,
    ]
    quiet = {"stdout": subprocess.DEVNULL, "stderr": subprocess.DEVNULL}
    with subprocess.Popen(command, env={**os.environ, "ERA": "new"}, **quiet) as node:
        try:
            wrong += differences(WORKER)
        finally:
            node.kill()
    print(
        f"stored workflows and cached calls, and their backup: {len(wrong)} lost or wrong", *wrong
    )
    return bool(wrong)


if __name__ == "__main__":
    path = os.path.abspath(sys.argv[2])
    # The runners of killed nodes may still write bytecode while the folder is removed.
    with tempfile.TemporaryDirectory(ignore_cleanup_errors=True) as folder:
        os.chdir(folder)
        sys.path.insert(0, folder)
        sys.exit(write(path, "--snapshot" in sys.argv) if sys.argv[1] == "write" else finish(path))
