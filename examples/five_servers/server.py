"""One of five servers: ``python server.py NUMBER``, from 1 to 5."""

import itertools
import logging
import os
import sys
import threading
import time

from layout import ADDRESSES, TLS

import hustings as hs

number = int(sys.argv[1])
name = f"s{number}"

logging.basicConfig(format="%(asctime)s %(message)s")
log = logging.getLogger("server")
log.setLevel(logging.INFO)

# In the classic profile, an idle server asks for work every 5 s, if 70 % of its CPU is free. The
# leader gives work only to its neighbours, and the others steal it from up to 2 places away.
failures = hs.RandomFailures(mtbf_s=float(os.environ.get("MTBF_S", "60")), mttr_s=3)
config = hs.Config.classic(assign_reach=1, steal=hs.StealPolicy(reach=2), faults=failures)
# On a busy machine nobody would steal. IDLE=0.9 makes each server report that much free CPU.
idle = float(os.environ["IDLE"]) if "IDLE" in os.environ else None
place = {"listen": ADDRESSES[number - 1], "position": (number, 0), "data_dir": f"run/{name}"}
node = hs.Node(name, join=ADDRESSES, voters=5, tls=TLS, slots=1, config=config, idle=idle, **place)


@node.task
def work(x: int) -> int:
    """Stands for half a second of real work."""
    time.sleep(0.5)
    return x * x


def report() -> None:
    """Logs each failure and repair of this server, and its score every 3 s."""
    state = "new"
    for turn in itertools.count(1):
        time.sleep(0.1)
        before, state = state, node.state
        if state != before and "killed" in (state, before):
            log.info("%s is %s", name, state)
        if state == "running" and turn % 30 == 0:
            log.info("%s has the score %.1f, as %s", name, node.score, node.role)


threading.Thread(target=report, daemon=True).start()
node.run_forever()
