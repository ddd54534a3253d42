"""Gives the servers 40 tasks, and one of them twice."""

import time

from layout import ADDRESSES, TLS

import hustings as hs

batch = time.time_ns()
with hs.Cluster.connect(*ADDRESSES, tls=TLS, timeout=60) as cluster:
    futures = [cluster.options(task_id=f"task-{batch}-{x}").submit("work", x) for x in range(40)]
    print("sum of squares:", sum(hs.gather(*futures)))
with hs.Cluster.connect(*ADDRESSES, tls=TLS, timeout=60) as cluster:
    again = cluster.options(task_id=f"task-{batch}-7").submit("work", 7)
    print("duplicate:", again.result(), "from the same task:", again.task_id == futures[7].task_id)
