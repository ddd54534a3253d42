"""A pipeline in steps: after a crash it goes on where it was."""

import os
import signal
import tempfile
from pathlib import Path

import hustings as hs


def extract(folder: str, day: int) -> list[int]:
    with Path(folder, "extracted").open("a") as log:
        log.write(f"{day} ")
    return [day * n for n in range(5)]


def store(folder: str, day: int, rows: list[int]) -> int:
    """Writes a file of its own, so that running twice does no harm."""
    Path(folder, f"{day}.txt").write_text("\n".join(map(str, rows)))
    return len(rows)


@hs.workflow(retries=3, backoff=1)
def pipeline(folder: str, days: int) -> int:
    ctx = hs.get_context()
    stored = 0
    for day in range(1, days + 1):
        rows = ctx.step(extract, folder, day)
        if day == 2 and ctx.attempt == 1:
            os.kill(os.getpid(), signal.SIGKILL)  # as if the machine had died here
        even = [row for row in rows if row % 2 == 0]
        stored += ctx.step(store, folder, day, even)
    return stored


if __name__ == "__main__":
    with tempfile.TemporaryDirectory() as folder, hs.Cluster.local(3):
        future = pipeline.submit(folder, 3)
        print(f"{future.result(timeout=60)} rows after {future.attempt} attempts")
        print("extracted:", Path(folder, "extracted").read_text())
