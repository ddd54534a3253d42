"""One of five servers: ``python server.py NUMBER``, from 1 to 5."""

import os
import sys
import time

import hustings as hs

number, port = int(sys.argv[1]), int(os.environ.get("FIRST_PORT", "7400"))
name, peers = f"s{number}", [f"localhost:{port + i}" for i in range(5)]
failures = hs.RandomFailures(mtbf_s=float(os.environ.get("MTBF_S", "60")), mttr_s=3)
# The leader gives work only to its neighbours, and the others steal it from theirs.
config = hs.Config(assign_reach=1, steal=hs.StealPolicy(reach=2), faults=failures)
place = {"listen": peers[number - 1], "position": (number, 0), "data_dir": f"run/{name}"}
node = hs.Node(name, join=peers, voters=5, slots=1, config=config, **place)


@node.task
def work(x: int) -> int:
    """Stands for a quarter of a second of real work."""
    time.sleep(0.25)
    return x * x


node.run_forever()
