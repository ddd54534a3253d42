"""An external store, saved journals and saved events: written by one release, read by another.

    python stored_files.py write FIXTURE.tgz
    python stored_files.py open FIXTURE.tgz [--ports A,B,C,D]

Run ``write`` with the release that stores. ``open`` runs with any later release and exits with 1 if
anything is lost or wrong. Needs pandas and pyarrow.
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
import hustings as hs

@hs.task(name="size")
def size(data): return len(data)

@hs.task(name="zeros")
def zeros(n): return bytes(n)

@hs.workflow(name="approve")
def approve(n):
    ctx = hs.get_context()
    return [len(ctx.step(bytes, n)), ctx.wait_for("go")]
"""
LARGE = 300_000
EVENT_FILES = ["events.csv", "events.jsonl", "events.parquet"]


def with_store(era):
    return nodes(era, {"HUSTINGS_EXTERNAL_STORE": os.path.abspath("store")})


def leaders(events):
    return [
        [row["term"], row["node"]] for row in events.to_dicts() if row["kind"] == "became_leader"
    ]


def write(fixture):
    os.mkdir("data")
    os.mkdir("store")
    pathlib.Path("app.py").write_text(APP)
    with with_store("old"), hs.Cluster.connect(*ADDRESSES, timeout=60) as cluster:
        later = cluster.options(labels={"zone": "later"})
        ids = {
            "argument": later.submit("size", bytes(LARGE + 1)).task_id,
            "input": later.submit("size", cluster.submit("zeros", LARGE + 2)).task_id,
            "workflow": cluster.submit("approve", LARGE + 3).task_id,
        }
        while not any("go" in str(row["waits_for"]) for row in cluster.tasks()):
            time.sleep(0.1)
        time.sleep(3)
        hs.testing.save_journals(cluster, "journals.gz")
    events = (
        hs.Simulation(nodes=5, seed=1, failures=hs.RandomFailures(mtbf_s=10, mttr_s=2, seed=0))
        .run(seconds=30)
        .events
    )
    for name in EVENT_FILES:
        events.save(name)
    assert len(leaders(events)) > 1
    expected = {"ids": {name: str(task) for name, task in ids.items()}, "leaders": leaders(events)}
    pathlib.Path("expected.json").write_text(json.dumps(expected))
    with tarfile.open(fixture, "w:gz") as tar:
        for name in ("data", "store", "app.py", "expected.json", "journals.gz", *EVENT_FILES):
            tar.add(name)


def differences():
    expected = json.loads(pathlib.Path("expected.json").read_text())
    yield from (
        name for name in EVENT_FILES if leaders(hs.EventLog.load(name)) != expected["leaders"]
    )
    if not hs.testing.check("journals.gz", tasks=["app"], allow_pickle=True):
        yield "journals.gz"
    wanted = {"argument": LARGE + 1, "input": LARGE + 2, "workflow": [LARGE + 3, "go"]}
    with with_store("new") as add_node, hs.Cluster.connect(*ADDRESSES, timeout=60) as cluster:
        add_node()
        cluster.signal(expected["ids"]["workflow"], "go", "go")
        yield from (
            name
            for name, task in expected["ids"].items()
            if cluster.future(task).result(60) != wanted[name]
        )


def finish(fixture):
    with tarfile.open(fixture) as tar:
        tar.extractall(filter="data")
    wrong = list(differences())
    print(f"a store, journals and events: {len(wrong)} lost or wrong", *wrong)
    return bool(wrong)


if __name__ == "__main__":
    path = os.path.abspath(sys.argv[2])
    # The runners of killed nodes may still write bytecode while the folder is removed.
    with tempfile.TemporaryDirectory(ignore_cleanup_errors=True) as folder:
        os.chdir(folder)
        sys.path.insert(0, folder)
        sys.exit(write(path) if sys.argv[1] == "write" else finish(path))
