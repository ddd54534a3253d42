"""Time from a script's start to its first result on three SSH hosts, beside Dask's ``SSHCluster``.

The hosts are namespaces of this machine with a real sshd each; that needs root. In the cold start
they lack hustings. Afterwards they have its copy, as they have Dask.
"""

from __future__ import annotations

import argparse
import shutil
import statistics
import subprocess
import sys
import tempfile
import time
from pathlib import Path

sys.path.insert(0, str(Path(__file__).parents[1] / "harness"))
sys.path.insert(0, str(Path(__file__).parents[2] / "tests" / "support"))

from bench_run import require_optimised

from ssh_hosts import NAMES, SshHosts

ROOT = Path(__file__).resolve().parents[2]
OURS = """
import hustings as hs
with hs.Cluster.ssh(["a", "b", "c"]) as cluster:
    print(cluster.submit(abs, -42).result(), flush=True)
"""
DASK = """
import sys
from distributed import Client, SSHCluster
key, *hosts = sys.argv[1:]
options = {"known_hosts": None, "client_keys": [key], "agent_path": None}
# Without a default route, the scheduler would announce a loopback address.
cluster = SSHCluster([hosts[0], *hosts], options, scheduler_options={"host": hosts[0]})
with cluster, Client(cluster) as client:
    print(client.submit(abs, -42).result(), flush=True)
"""


def first_result(hosts: SshHosts, command: list[str]) -> float:
    """Return the seconds until the script prints its result."""
    began = time.perf_counter()
    with (hosts.folder / "errors").open("w+") as errors:
        with subprocess.Popen(
            command, stdout=subprocess.PIPE, stderr=errors, env=hosts.environment, cwd=hosts.laptop
        ) as script:
            assert script.stdout is not None
            said, took = script.stdout.readline(), time.perf_counter() - began
        errors.seek(0)
        assert said == b"42\n", errors.read()
    # Dask may leave processes behind, which would slow the next round down.
    for name in NAMES:
        hosts.kill(name)
        hosts.boot(name)
    return took


def main() -> None:
    """Print the medians and their ratio."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--dask", required=True, help="a Python with distributed and asyncssh")
    parser.add_argument("--rounds", type=int, default=5)
    arguments = parser.parse_args()
    times: dict[str, list[float]] = {"cold": [], "hustings": [], "dask": []}
    hidden = (ROOT / "python", Path(sys.prefix))
    with tempfile.TemporaryDirectory() as folder, SshHosts(Path(folder), hidden) as hosts:
        ours = [sys.executable, "-c", OURS]
        dask = [str(Path(arguments.dask).absolute()), "-c", DASK, f"{folder}/user_key"]
        dask += map(hosts.address, NAMES)
        first_result(hosts, dask)  # compiles its modules
        for _ in range(arguments.rounds):
            for name in NAMES:
                shutil.rmtree(hosts.home(name) / ".cache" / "hustings", ignore_errors=True)
            for system, command in (("cold", ours), ("hustings", ours), ("dask", dask)):
                times[system].append(first_result(hosts, command))
    medians = {system: statistics.median(seen) for system, seen in times.items()}
    for system, seen in times.items():
        print(f"{system:9} {medians[system]:.2f} s ({min(seen):.2f} to {max(seen):.2f})")
    print(f"hustings / dask: {medians['hustings'] / medians['dask']:.2f}")


if __name__ == "__main__":
    require_optimised()
    main()
