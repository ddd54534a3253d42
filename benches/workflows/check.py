"""Measures ``hustings check`` with many waiting workflows of ten steps.

python benches/workflows/check.py [WORKFLOWS ...]
"""

from __future__ import annotations

import json
import os
import subprocess
import sys
import tempfile
import time
from pathlib import Path

sys.path.insert(0, str(Path(__file__).parents[2] / "tests" / "support"))

import hustings as hs
from processes import Group, Spec

CODE = """
import hustings as hs

def reserve(order: dict, item: int) -> dict[str, int]:
    return {"order": order["id"], "item": item}

@hs.workflow
def buy(order: dict):
    for item in range(10):
        hs.get_context().step(reserve, order, item)
    hs.get_context().wait_for("paid")
"""


def main(counts: list[int], folder: Path) -> None:
    """Print the time and the peak memory of the command for each count."""
    (folder / "shop.py").write_text(CODE)
    spec, begun = Spec(folder, tasks=["shop"], disk=False, cwd=folder), 0
    with Group(spec) as group, hs.Cluster.connect(group["n1"].place) as cluster:
        for count in counts:
            for number in range(begun, count):
                cluster.submit("shop.buy", {"id": number})
            begun = count
            while cluster.snapshot().counters["delayed"] < count:
                time.sleep(0.5)
            words = ["hustings", "check", "--tasks", "shop", "--connect", group["n1"].place]
            began = time.monotonic()
            process = subprocess.Popen([sys.executable, "-m", *words], cwd=folder)
            _, process.returncode, usage = os.wait4(process.pid, 0)
            seconds = round(time.monotonic() - began, 1)
            print(json.dumps({"workflows": count, "s": seconds, "MiB": usage.ru_maxrss >> 10}))


if __name__ == "__main__":
    with tempfile.TemporaryDirectory() as name:
        main([int(x) for x in sys.argv[1:]] or [1_000, 10_000], Path(name))
