"""An order reserves stock, waits for a payment and an approval, and releases the stock unless it
is shipped. It waits without a process, also while no node runs."""

import sqlite3
import tempfile
import time
from contextlib import closing
from pathlib import Path

import hustings as hs


def query(folder: str, sql: str, *values: str) -> list[str]:
    """Stands for the service of a warehouse."""
    with closing(sqlite3.connect(Path(folder, "stock.db"))) as db, db:
        db.execute("CREATE TABLE IF NOT EXISTS moves (key PRIMARY KEY, item, what)")
        return [row[0] for row in db.execute(sql, values)]


def moves(folder: str, item: str) -> list[str]:
    return query(folder, "SELECT what FROM moves WHERE item = ? ORDER BY rowid", item)


def book(folder: str, item: str, what: str) -> None:
    """A step may run again after an error or a crash. Its key makes the move count once."""
    key = hs.get_context().idempotency_key
    query(folder, "INSERT OR IGNORE INTO moves VALUES (?, ?, ?)", key, item, what)


def release(folder: str, item: str) -> None:
    """A step that raised may have had its effect or not, so this asks the warehouse."""
    if moves(folder, item)[-1:] == ["reserved"]:
        book(folder, item, "released")


@hs.workflow(retries=5, backoff=1, retry_on=ConnectionError)
def order(folder: str, item: str) -> str:
    ctx = hs.get_context()
    try:
        ctx.step(book, folder, item, "reserved")
        amount = ctx.wait_for("payment", timeout="3d")
        approver = ctx.wait_for("approval", timeout="1w")
        ctx.step(book, folder, item, "shipped")
        return f"{amount} paid, approved by {approver}"
    finally:  # also after an error, a timeout or a cancellation, but not while it only waits
        ctx.step(release, folder, item)


if __name__ == "__main__":
    with tempfile.TemporaryDirectory() as folder:
        with hs.Cluster.local(3, data_dir=Path(folder, "cluster")) as cluster:
            lamp, desk = (order.submit(folder, item).task_id for item in ("lamp", "desk"))
            cluster.flush()
            cluster.signal(lamp, "approval", "Ada")  # it comes early, and is kept
            while {cluster.why(task).kind for task in (lamp, desk)} != {"waiting"}:
                time.sleep(0.05)

        # All nodes have stopped, and start again.
        with hs.Cluster.local(3, data_dir=Path(folder, "cluster")) as cluster:
            cluster.signal(lamp, "payment", 40)
            print(cluster.future(lamp).result(timeout=60))
            cluster.cancel(desk, kill=True)
            cluster.wait_idle(60)
        for item in ("lamp", "desk"):
            print(f"{item}:", *moves(folder, item))
