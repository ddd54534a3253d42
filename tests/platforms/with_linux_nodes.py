"""Runs a command while three nodes run here. LINUX_NODES has their addresses."""

import os
import subprocess
import sys
from pathlib import Path

import hustings as hs

if __name__ == "__main__":
    sys.path.insert(0, str(Path(__file__).resolve().parents[1] / "support" / "tasks"))
    with hs.Cluster.local(3, isolated=True, tasks=["guest_tasks"]) as cluster:
        addresses = ",".join(node.address for node in cluster.nodes)
        code = subprocess.call(sys.argv[1:], env={**os.environ, "LINUX_NODES": addresses})
    sys.exit(code)
