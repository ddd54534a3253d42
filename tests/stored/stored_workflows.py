"""Data directories with suspended workflows, shipped code and a paused function: written by one
release, finished by another.

    python stored_workflows.py write FIXTURE.tgz [--snapshot]
    python stored_workflows.py open FIXTURE.tgz [--ports A,B,C,D]

``open`` runs with any later release and exits with 1 if anything is lost or wrong.
Each step and child returns the era in which it ran, so one that runs again shows in the result.
"""

import json
import os
import pathlib
import sys
import tarfile
import tempfile
import time

from stored_state import ADDRESSES, nodes

import hustings as hs

APP = """
import asyncio, os, sys, time
import hustings as hs

sys.tracebacklimit = 0  # no paths in stored exceptions

def era(*_): return os.environ["ERA"]

def fails_in_old_era():
    if era() == "old":
        raise ValueError("old")
    return "new"

@hs.task(name="child")
def child(n): return era()

@hs.task(name="paused")
def paused(): return era()

@hs.task(name="plain")
def plain():
    ctx = hs.get_context()
    seen = [ctx.step(era, 1), ctx.step(era, 1)]
    seen += [ctx.named_step("named", era, time.time()), ctx.step(era, time.time())]
    seen += [ctx.step(era, "x" * 200_000), child.submit(1).result()]
    try:
        seen.append(ctx.step(fails_in_old_era))
    except ValueError:
        seen.append(ctx.step(era, "handler"))
    ctx.sleep(0.1)
    return [*seen, ctx.wait_for("go"), ctx.wait_for("early"), ctx.step(era, 2)]

@hs.task(name="branches")
async def branches():
    ctx = hs.get_context()
    async def branch(n):
        return [await ctx.step(async_era, n), await child.submit(n)]
    return [*await asyncio.gather(branch(2), branch(3)), await ctx.wait_for("go")]

async def async_era(n): return era()
"""
SHIPPED = "def read():\n    return open('table.txt').read()\n"


def write(fixture, snapshot):
    for folder in ("data", "client"):
        os.mkdir(folder)
    for name, text in {
        "app.py": APP,
        "client/shipped.py": SHIPPED,
        "client/table.txt": "shipped",
    }.items():
        pathlib.Path(name).write_text(text)
    with nodes("old", {"HUSTINGS_LIMITS__LOG_ENTRIES": "100"} if snapshot else {}):  # noqa: SIM117
        with hs.Cluster.connect(*ADDRESSES, timeout=60) as cluster:
            plain, branches = cluster.submit("plain"), cluster.submit("branches")
            cluster.signal(plain, "early", "early")
            while sum("go" in str(row["waits_for"]) for row in cluster.tasks()) < 2:
                time.sleep(0.1)
            cluster.pause_function("paused")
            wanted = {
                plain.task_id: ["old"] * 7 + ["go", "early", "new"],
                branches.task_id: [["old", "old"], ["old", "old"], "go"],
                cluster.submit("paused").task_id: "new",
            }
            os.chdir("client")
            sys.path.insert(0, os.getcwd())
            import shipped

            with hs.Cluster.connect(*ADDRESSES, allow_pickle=True, files=["table.txt"]) as other:
                wanted[other.options(labels={"zone": "later"}).submit(shipped.read).task_id] = (
                    "shipped"
                )
            os.chdir("..")
            for i in range(300 * snapshot):
                cluster.submit("child", i).result(60)
            cluster.flush(60)
            time.sleep(1)
    pathlib.Path("expected.json").write_text(
        json.dumps({str(task): value for task, value in wanted.items()})
    )
    with tarfile.open(fixture, "w:gz") as tar:
        for name in ("data", "app.py", "expected.json"):
            tar.add(name)


def finish(fixture):
    with tarfile.open(fixture) as tar:
        tar.extractall(filter="data")
    wanted, wrong = json.loads(pathlib.Path("expected.json").read_text()), []
    with (
        nodes("new") as add_node,
        hs.Cluster.connect(*ADDRESSES, timeout=60, allow_pickle=True) as cluster,
    ):
        cluster.wait_leader(60)
        add_node()
        plain, branches, paused, _ = wanted
        if "paus" not in cluster.why(paused).sentence:
            wrong.append("the pause")
        cluster.resume_function("paused")
        for task in (plain, branches):
            cluster.signal(task, "go", "go")
        for task, value in wanted.items():
            try:
                got = cluster.future(task).result(60)
            except Exception as error:
                got = error
            if got != value:
                wrong.append(f"{value!r} came as {got!r:.200}")
    print(
        f"{len(wanted)} workflows and tasks stored by the release: {len(wrong)} lost or wrong",
        *wrong,
    )
    return bool(wrong)


if __name__ == "__main__":
    path = os.path.abspath(sys.argv[2])
    # The runners of killed nodes may still write bytecode while the folder is removed.
    with tempfile.TemporaryDirectory(ignore_cleanup_errors=True) as folder:
        os.chdir(folder)
        sys.exit(write(path, "--snapshot" in sys.argv) if sys.argv[1] == "write" else finish(path))
