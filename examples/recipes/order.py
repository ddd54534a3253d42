"""An order reserves stock, waits for a payment and an approval, and releases the stock unless it
is shipped. It waits without a process, also while no node runs."""

import tempfile
import time
from pathlib import Path

import hustings as hs


def book(folder: str, item: str, what: str) -> None:
    with Path(folder, item).open("a") as ledger:
        ledger.write(f" {what}")


@hs.task(retries=5, retry_on=ConnectionError)
def order(folder: str, item: str) -> str:
    ctx = hs.get_context()
    ctx.step(book, folder, item, "reserved")
    is_shipped = False
    try:
        amount = ctx.wait_for("payment", timeout="3d")
        approver = ctx.wait_for("approval", timeout="1w")
        ctx.step(book, folder, item, "shipped")
        is_shipped = True
        return f"{amount} paid, approved by {approver}"
    finally:  # after a timeout or a cancellation; while the task only waits, no step runs
        if not is_shipped:
            ctx.step(book, folder, item, "released")


if __name__ == "__main__":
    with tempfile.TemporaryDirectory() as folder:
        data_dir = Path(folder, "cluster")
        with hs.Cluster.local(3, data_dir=data_dir) as cluster:
            lamp, desk = (order.submit(folder, item).task_id for item in ("lamp", "desk"))
            cluster.flush()
            cluster.signal(lamp, "approval", "Ada")  # it comes early, and is kept
            while {cluster.why(task).kind for task in (lamp, desk)} != {"waiting"}:
                time.sleep(0.05)

        # All nodes have stopped, and start again.
        with hs.Cluster.local(3, data_dir=data_dir) as cluster:
            cluster.signal(lamp, "payment", 40)
            print(cluster.future(lamp).result(timeout=60))
            cluster.cancel(desk, kill=True)
            cluster.wait_idle(60)
        for item in ("lamp", "desk"):
            print(f"{item}:{Path(folder, item).read_text()}")
