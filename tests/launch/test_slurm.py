"""``Cluster.slurm`` and ``hustings up --slurm`` against real Slurm."""

from __future__ import annotations

import collections
import contextlib
import hashlib
import os
import subprocess
import sys
import time
from pathlib import Path

import pytest

import hustings as hs
from harness import eventually, run_command, write_examples
from slurm_hosts import SlurmHosts

pytestmark = pytest.mark.timeout(600)
LIMIT_S = 60


@pytest.fixture
def slurm(tmp_path_factory, enter):
    with SlurmHosts(tmp_path_factory.mktemp("slurm")) as made:
        enter(made.login, made.environment)
        yield made
        assert made.jobs() == []
        assert not list(Path(made.environment["HUSTINGS_STATE_DIR"]).glob("*/*"))


def test_the_example_of_the_guide_runs(slurm):
    write_examples("slurm.md", slurm.login)
    command, inherited = [sys.executable, "-W", "error", "squares.py"], {"SBATCH_ARRAY_INX": "1-2"}
    done = subprocess.run(command, capture_output=True, text=True, env=os.environ | inherited)
    assert (done.stdout, done.returncode) == ("328350\n", 0), done.stderr


def digest(data: bytes, seconds: float) -> tuple[str, str, int]:
    """Also returns its job, and the seconds that the job had left at the start."""
    job = os.environ["SLURM_JOB_ID"]
    left = subprocess.check_output(["squeue", "-h", "-j", job, "-o", "%L"], text=True)
    time.sleep(seconds)
    return hashlib.sha256(data).hexdigest(), job, int(left[:1]) * 60 + int(left.strip()[-2:])


def fill_the_queue(slurm: SlurmHosts, seconds: int) -> str:
    """Another user's job, which gets all nodes as soon as they are free."""
    command = [
        "sbatch",
        "--parsable",
        "-o",
        "/dev/null",
        f"-N{slurm.count}",
        f"--wrap=sleep {seconds}",
    ]
    job = slurm.run(*command)
    slurm.run("scontrol", "update", f"JobId={job}", "Priority=4294967290")
    return job


def test_a_workload_outlasts_three_time_limits_a_cancelled_job_and_a_full_queue(slurm):
    with hs.Cluster.slurm(3, 5, time=LIMIT_S, idle_timeout=10) as cluster:
        with pytest.raises(hs.ConfigError, match=r"no node has 41 s left, the most is 40 s"):
            cluster.options(timeout=41).submit(digest, b"", 0).result(60)
        began, futures, was_full = time.monotonic(), {}, False
        longest = cluster.options(timeout=35).submit(digest, b"", 1)
        steps = collections.deque([(20, "scancel"), (70, "fill")])
        while (elapsed := time.monotonic() - began) < 3 * LIMIT_S:
            if sum(not future.done() for future in futures) < 12:
                data = os.urandom(2 << 20)
                future = cluster.options(timeout=10).submit(digest, data, 1)
                futures[future] = hashlib.sha256(data).hexdigest()
            else:
                time.sleep(0.1)  # paces the workload
            if steps and elapsed > steps[0][0]:
                if steps.popleft()[1] == "scancel":
                    leader = cluster.wait_leader().name
                    slurm.run("scancel", *(job for job, node in slurm.jobs("R") if node == leader))
                else:
                    other = fill_the_queue(slurm, 15)
            if not steps and not was_full:
                was_full = (
                    slurm.run("squeue", "-h", "-t", "all", "-j", other, "-o", "%T") != "PENDING"
                )
        results = hs.gather(list(futures), timeout=180)
        assert [found for found, _, _ in results] == list(futures.values())
        assert min(left for _, _, left in results) >= 10
        assert longest.result()[2] >= 35
        assert was_full
        counters = eventually(lambda: status(cluster), 120)
        assert (counters["succeeded"], counters["lost"]) == (len(futures) + 1, 0)
    ordered = collections.Counter(node for _, node in slurm.jobs("all") if node.startswith("w"))
    assert set(ordered.values()) == {1}, "each request has one job"
    used = {job for _, job, _ in results}
    print(f"{len(futures)} tasks in {len(used)} jobs, {time.monotonic() - began:.0f} s; {counters}")
    assert len(used) >= 9


def status(cluster: hs.Cluster) -> dict[str, int] | None:
    with contextlib.suppress(hs.NoQuorumError):
        cluster.wait_leader()
        return cluster.metrics()
    return None


def test_it_grows_with_the_backlog_under_changing_leaders_and_shrinks_when_idle(slurm):
    gate = slurm.login / "open"
    wait = ["sh", "-c", f"until test -e {gate}; do sleep 0.1; done"]
    with hs.Cluster.slurm(3, 7, time="20m", idle_timeout=5, ship_code=False) as cluster:
        eventually(lambda: cluster.quorum.startswith("3 of 3"), 60)
        cluster.options(labels={"no": "node"}, queue_timeout=8).submit(abs, 1).exception(60)
        assert [node for _, node in slurm.jobs("all") if node.startswith("w")] == []
        futures = [cluster.submit(subprocess.call, wait) for _ in range(40)]
        eventually(lambda: len(cluster.members()) == slurm.count, 60)
        for _ in range(2):
            cluster.handover()
            time.sleep(7)  # nothing must happen, in more than one round of the new leader
        assert sum(node.startswith("w") for _, node in slurm.jobs("all")) == 4
        gate.touch()
        assert hs.gather(futures, timeout=60) == [0] * 40
        eventually(lambda: {node for _, node in slurm.jobs()} == {"v1", "v2", "v3"}, 60)


def test_a_kept_cluster_waits_in_the_queue_and_resumes_after_all_jobs_were_cancelled(slurm):
    other = fill_the_queue(slurm, 600)
    command = ["up", "1", "--slurm", "--time", "10m", "--sbatch=--comment='a b'"]
    up = run_command(*command, "--timeout", "3")
    assert (up.returncode, "v1 is pending" in up.stdout) == (0, True), up.stderr
    assert slurm.run("squeue", "-h", "-t", "PD", "-o", "%k") == "a b"
    slurm.run("scancel", other)
    with hs.Cluster.attach(ship_code=False) as cluster:
        waiting = cluster.options(delay=15).submit(abs, -7)
        waiting.accepted(30)
        eventually(lambda: len(slurm.jobs()) == 2)
        slurm.run("scancel", *(job for job, _ in reversed(slurm.jobs())))
        with pytest.raises(hs.StoppedError):
            waiting.result(60)
    assert run_command(*command).returncode == 0
    with hs.Cluster.attach(ship_code=False) as cluster:
        assert cluster.future(waiting.task_id).result(60) == 7
    down = run_command("down")
    assert (down.returncode, down.stdout) == (0, "default/v1: stopped\n")


def test_jobs_that_are_refused_or_end_at_once_are_an_error_with_the_reason(slurm):
    with pytest.raises(hs.LaunchError, match="invalid partition"):
        hs.Cluster.slurm(sbatch="--partition absent")
    with pytest.raises(hs.LaunchError, match="No module named 'absent'"):
        hs.Cluster.slurm(tasks=["absent"])
