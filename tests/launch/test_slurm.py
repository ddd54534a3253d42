"""``Cluster.slurm`` and ``hustings up --slurm`` against real Slurm."""

from __future__ import annotations

import collections
import contextlib
import hashlib
import os
import shutil
import signal
import subprocess
import sys
import time
from pathlib import Path

import pytest

import hustings as hs
from doc_reader import Reader
from harness import eventually, run_command
from slurm_hosts import SlurmHosts

pytestmark = pytest.mark.timeout(600)
LIMIT_S = 60


@pytest.fixture
def slurm(tmp_path_factory, enter):
    with SlurmHosts(tmp_path_factory.mktemp("slurm")) as made:
        enter(made.login, made.environment)
        yield made
        assert made.jobs() == []
        assert {x.name for x in Path(made.environment["HUSTINGS_STATE_DIR"]).glob("*/*/*")} <= {
            "logs"
        }


def test_the_example_of_the_guide_runs(slurm):
    inherited = slurm.environment | {"SBATCH_ARRAY_INX": "1-2"}
    list(Reader("docs/guide/machines.md", slurm.login, "slurm", **inherited).follow())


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


@pytest.mark.slow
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


def simulate(mark, how):
    """Returns half its output if the first job is cancelled under it."""
    script = 'echo 4; test -e "$0" || { echo $SLURM_JOB_ID > "$0"; sleep 500; }; echo 2'
    if how == "handler":
        signal.signal(signal.SIGTERM, lambda *_: Path(f"{mark}.checkpoint").touch())
    return subprocess.run(["sh", "-c", script, mark], stdout=subprocess.PIPE).stdout


@hs.workflow
def simulate_in_a_step(mark, how):
    return hs.get_context().step(simulate, mark, how)


def test_a_cancelled_job_stores_no_half_result(slurm):
    calls = [(fn, how) for fn in (simulate, simulate_in_a_step) for how in ("plain", "handler")]
    marks = [slurm.login / str(number) for number in range(len(calls))]
    with hs.Cluster.slurm(1, slots=4) as cluster:
        futures = [cluster.submit(fn, x, how) for x, (fn, how) in zip(marks, calls, strict=True)]
        eventually(
            lambda: slurm.jobs("PD") and all(x.exists() and x.read_text() for x in marks), 60
        )
        slurm.run("scancel", marks[0].read_text().strip())
        assert hs.gather(futures, timeout=120) == [b"4\n2\n"] * 4
    assert len(list(slurm.login.glob("*.checkpoint"))) == 2


def test_it_grows_by_the_scarcest_resource_and_jobs_are_set_up(slurm):
    gate = "touch $SLURM_JOB_ID.began; until test $(ls | wc -l) = 3; do sleep 1; done; echo $A $B"
    options = {"env": {"A": "it's"}, "setup": "export B=2", "resources": {"gpu": 1}}
    with hs.Cluster.slurm(1, 5, slots=16, ship_code=False, **options) as cluster:
        wide = cluster.options(resources={"gpu": 1})
        assert list(wide.map(subprocess.getoutput, [gate] * 3, timeout=120)) == ["it's 2"] * 3
    assert sum(node.startswith("w") for _, node in slurm.jobs("all")) == 2


def test_a_job_with_too_little_time_is_replaced(slurm):
    with hs.Cluster.slurm(1, time="10:00") as cluster:
        first = cluster.submit(digest, b"", 31).result(120)[1]
        assert cluster.options(timeout="9m").submit(digest, b"", 0).result(120)[1] != first


def wrap_sbatch(slurm, monkeypatch, script):
    """``$real`` is Slurm's own in the script."""
    path = slurm.folder / "sbatch"
    path.write_text(f"#!/bin/sh\nreal={shutil.which('sbatch')}\n{script}")
    path.chmod(0o755)
    monkeypatch.setenv("PATH", f"{slurm.folder}:{os.environ['PATH']}")


def test_a_job_whose_answer_was_lost_is_not_ordered_again(slurm, monkeypatch):
    lost = '$real "$@"; test "$SLURM_JOB_ID" || echo Socket timed out >&2; exit 1'
    wrap_sbatch(slurm, monkeypatch, lost)
    up = run_command("up", "1", "--slurm", "--sbatch=--hold", "--timeout=7")
    assert ("asked again in 5 s" in up.stderr, len(slurm.jobs())) == (True, 1)
    assert run_command("down").returncode == 0


def test_the_script_hears_of_refused_successors_and_of_a_task_that_never_ends(
    slurm, monkeypatch, recwarn
):
    limited = 'test "$(squeue -h)" || exec $real "$@"; echo QOSMaxSubmitJobPerUserLimit >&2; exit 1'
    wrap_sbatch(slurm, monkeypatch, limited)
    with contextlib.closing(hs.Cluster.slurm(1, time="1m", ship_code=False)) as cluster:
        cluster.submit(time.sleep, 600)
        eventually(lambda: any("was cut off" in str(x.message) for x in recwarn), 200)
    assert sum("QOSMax" in str(x.message) and "successor" in str(x.message) for x in recwarn) == 1


@pytest.mark.slow
@pytest.mark.timeout(900)
def test_it_has_a_leader_although_each_job_waits_for_a_third_of_its_limit(slurm):
    limit_s, since, led_s = 120, {}, 0.0

    def release_due_jobs():
        running = {node for _, node in slurm.jobs("R,CG")}
        for job in [job for job, node in slurm.jobs("PD") if node not in running]:
            if time.monotonic() - since.setdefault(job, time.monotonic()) >= limit_s / 3:
                slurm.run("scontrol", "release", job)
        return running

    run_command("up", "3", "--slurm", f"--time={limit_s}s", "--sbatch=--hold", "--timeout=0.1")
    eventually(release_due_jobs, limit_s)
    with hs.Cluster.attach(ship_code=False) as cluster:
        began = time.monotonic()
        while (now := time.monotonic()) < began + 4 * limit_s:
            release_due_jobs()
            with contextlib.suppress(hs.HustingsError, TimeoutError):
                cluster.submit(time.sleep, 0.1).accepted(1)
                time.sleep(0.3)  # paces the samples
                led_s += time.monotonic() - now
        cluster.shutdown(0)
    print(f"tasks were accepted for {led_s:.0f} of {now - began:.0f} s, in {len(since)} jobs")
    assert (led_s / (now - began) >= 0.95, len(since) >= 12) == (True, True)


def test_voters_without_any_job_are_ordered_although_nobody_leads(slurm, recwarn):
    with hs.Cluster.slurm(ship_code=False) as cluster:
        eventually(lambda: cluster.quorum.startswith("3 of 3") and len(slurm.jobs()) == 6, 60)
        for state in ("PD", "R"):
            slurm.run("scancel", *(job for job, node in slurm.jobs(state) if node != "v3"))
        eventually(lambda: any("v1 had no job left" in str(x.message) for x in recwarn), 90)
        assert cluster.submit(abs, -1).result(120) == 1


def test_each_run_on_a_kept_cluster_imports_its_modules_anew(slurm):
    Path("lib.py").write_text("TEXT = open('config').read()\ndef read():\n    return TEXT")
    call = "hs.Cluster.slurm(1, keep=True).submit(lib.read).result()"
    command = [sys.executable, "-c", f"import lib, hustings as hs; print({call})"]
    for text in "12":
        Path("config").write_text(text)
        assert subprocess.check_output(command, text=True) == f"{text}\n"
    assert run_command("down").returncode == 0


def test_values_are_in_a_shared_folder_until_the_cluster_ends(slurm, monkeypatch):
    monkeypatch.delattr("hustings._core.erase_values")  # the script may not reach the store
    (store := slurm.login / "values").mkdir()
    with hs.Cluster.slurm(3, external_store=store, ship_code=False) as cluster:
        value = cluster.put(data := os.urandom(3 << 20))
        assert cluster.submit(bytes.upper, value).result(60) == data.upper()
        assert any(x.stat().st_size >= len(data) for x in store.glob("*/*"))
    assert not list(store.iterdir())
