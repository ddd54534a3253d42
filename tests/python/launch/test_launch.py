"""Decisions and refusals of the launchers. ``tests/launch`` has real sshd and Slurm."""

from __future__ import annotations

import random

import pytest

import hustings as hs
from hustings import cli
from hustings._launch import node_options, scaling, slurm_plan, slurm_queue, ssh_plan
from hustings._launch.slurm_queue import Job, parse_time
from hustings._launch.slurm_terms import Times


@pytest.fixture(autouse=True)
def _own_state(tmp_path, monkeypatch):
    monkeypatch.setenv("HUSTINGS_STATE_DIR", str(tmp_path))
    monkeypatch.setenv("PATH", str(tmp_path))  # nothing here may reach a real ssh or sbatch


@pytest.mark.parametrize(
    ("hosts", "options", "text"),
    [
        ([], {}, "1 to 256 names"),
        (["-oProxyCommand=id"], {}, "as ssh takes it"),
        (["a;id"], {}, "as ssh takes it"),
        (["$(id)"], {}, "as ssh takes it"),
        ("a,,b", {}, "as ssh takes it"),
        (["a"], {"voters": 3}, "voters=3"),
        (["a"], {"packages": ["--index-url=x"]}, "neither a requirement"),
        (["a"], {"wheel": "absent.whl"}, "no file absent.whl"),
        (["a"], {"name": "../x"}, "letters, digits"),
        (["a"], {"port": 70_000}, "port=70000"),
        (["a"], {"env": ["SURELY_UNSET"]}, "is not set here"),
        (["a"], {"env": {"A": None}}, "value of A"),
        (["a"], {"setup": 3}, "shell commands"),
        (["a"], {"requirements": "absent.txt"}, "absent.txt"),
        (["a"], {"host_options": {"b": {}}}, "none of the hosts"),
        (["a"], {"host_options": {"a": {"slot": 1}}}, "none of slots"),
    ],
)
def test_ssh_refuses_bad_arguments(hosts, options, text):
    with pytest.raises(hs.ConfigError, match=text):
        hs.Cluster.ssh(hosts, ship_code=False, **options)


@pytest.mark.parametrize(
    ("options", "text"),
    [
        ({"min_nodes": 5, "max_nodes": 4}, "min_nodes <= max_nodes"),
        ({"min_nodes": 1, "voters": 3}, "voters=3"),
        ({"time": 30}, "at least a minute"),
        ({"sbatch": ["--job-name=x"]}, "--job-name=x cannot be given"),
        ({"sbatch": "-N2"}, "-N2 cannot be given"),
        ({"folder": "/absent"}, "a folder that exists"),
        ({"sbatch": "-M a,b"}, "name one cluster"),
    ],
)
def test_slurm_refuses_bad_arguments(options, text):
    with pytest.raises(hs.ConfigError, match=text):
        hs.Cluster.slurm(ship_code=False, **options)


def test_without_ssh_or_sbatch_the_error_says_so_and_nothing_is_remembered(tmp_path):
    with pytest.raises(hs.LaunchError, match="a: ssh cannot be run"):
        hs.Cluster.ssh(["a"], keep=True, ship_code=False)
    with pytest.raises(hs.LaunchError, match="there is no sbatch"):
        hs.Cluster.slurm(ship_code=False)
    with pytest.raises(hs.NoClusterError, match="it knows: none"):
        hs.Cluster.attach(ship_code=False)
    assert not list(tmp_path.glob("*/*"))


@pytest.mark.parametrize(
    "words", ["up 3 --ssh a", "up --ssh a --slurm", "up --slurm --data-dir x", "up 3 --max-nodes 5"]
)
def test_an_option_of_another_launcher_is_refused(words, capsys, monkeypatch):
    monkeypatch.setattr("warnings.showwarning", None)  # the command replaces it
    assert cli.main(words.split()) == 2
    assert "is no option for" in capsys.readouterr().err


def test_settings_reach_a_node_as_they_were_given():
    config = hs.Config.wan(speculate=False, placement="p2c", limits=hs.Limits(crash_budget=7))
    packed = node_options.pack(None, (), None, None, config)
    assert hs.Config(profile=packed["profile"])._with(packed["settings"]) == config


def test_the_times_of_a_job():
    assert list(map(parse_time, ["0:59", "1:02:03", "2-00:00:01", "UNLIMITED"])) == [
        59,
        3_723,
        172_801,
        None,
    ]
    assert Times.of(3_600) == (60, 300)


def test_workers_stay_within_their_bounds_and_each_request_has_at_most_one_job():
    """Jobs start, fail and end by chance, and leaders die between the log and ``sbatch``."""
    for seed in range(40):
        chance = random.Random(seed)
        bounds = scaling.Bounds(least=chance.randint(0, 2), most=chance.randint(2, 9))
        requests, jobs, ordered = [], {}, []
        for step in range(90):
            is_calm = step >= 60
            backlog = 0 if step >= 75 else 100 if is_calm else chance.choice([0, 0, 3, 100])
            for name, job in list(jobs.items()):
                if job.is_ending or (not is_calm and chance.random() < 0.1):
                    del jobs[name]
                elif is_calm or chance.random() < 0.3:
                    jobs[name] = job._replace(state="RUNNING")
            seen = list(jobs.values())
            kept, count = scaling.decide(
                requests, seen, [] if backlog else list(jobs), backlog, bounds
            )
            added = scaling.new_names(step, count)
            requests = kept + added
            if is_calm or chance.random() < 0.8:
                for job in scaling.unwanted(step, requests, seen):
                    jobs[job.node] = job._replace(state="COMPLETING")
                jobs |= {name: Job("", name, "PENDING", "") for name in added}
                ordered += added
            assert sum(not job.is_ending for job in jobs.values()) <= bounds.most
            assert step != 74 or len(jobs) == bounds.most
        assert (len(jobs), len(set(ordered))) == (bounds.least, len(ordered))


def test_queued_jobs_keep_their_place_while_the_backlog_is_briefly_empty():
    jobs, bounds = [Job("", "w1-a", "PENDING", "")], scaling.Bounds(0, 4)
    assert scaling.decide(["w1-a"], jobs, [], 0, bounds, may_cancel=False) == (["w1-a"], 0)
    assert scaling.decide(["w1-a"], jobs, [], 0, bounds) == ([], 0)


def test_a_leader_that_was_replaced_ends_no_job_of_its_successor():
    jobs = [Job("", name, "PENDING", "") for name in ("v1", "w4-a", "w5-b", "w6-c")]
    assert [job.node for job in scaling.unwanted(5, ["w5-b"], jobs)] == ["w4-a"]


def test_times_are_read_as_slurm_writes_them_and_a_bare_number_is_explained(capsys):
    times = {"4h": 240, "04:00:00": 240, "30:01": 31, "1-2": 1_560, "1-2:03": 1_563, "UNLIMITED": 0}
    assert {text: slurm_plan._minutes(text) for text in times} == times
    assert capsys.readouterr().err == ""
    assert slurm_plan._minutes(240) == slurm_plan._minutes("240") == 4
    assert capsys.readouterr().err.count("read as seconds") == 2


@pytest.mark.parametrize("words", ["", "-Mb", "-M b", "--clusters=b", "--cluster b"])
def test_the_cluster_of_slurm_is_chosen_as_by_sbatch(words, monkeypatch):
    monkeypatch.setenv("SLURM_CLUSTERS", "a" if words else "b")
    assert slurm_plan._take_cluster([*words.split(), "-c2"]) == ("b", ["-c2"])


def test_commands_of_slurm_log_in_as_this_process_does(tmp_path, monkeypatch):
    (tmp_path / "squeue").write_text('#!/bin/sh\necho "1|hustings-x-v1|$SLURM_JWT|$SLURM_JOB_ID"')
    (tmp_path / "squeue").chmod(0o700)
    monkeypatch.setenv("SLURM_JOB_ID", "7")
    monkeypatch.setenv("SLURM_JWT", "expired")
    setup = {"id": "x", "environment": slurm_queue.submit_environment()}
    monkeypatch.setenv("SLURM_JWT", "fresh")
    assert "expired" not in setup["environment"].values()
    assert slurm_queue.Queue(tmp_path, setup).jobs() == [Job("1", "v1", "fresh", "")]


def test_a_running_cluster_takes_more_hosts_but_gives_up_none_that_has_a_node():
    def plan(hosts, **options):
        return ssh_plan.make_plan(
            hosts, voters=None, requirements_file=None, host_options=options, nodes={}, wheel=None
        )

    old, new = ssh_plan.extend(plan("a,typo"), plan("c,a,b", b={"slots": 1}), ["a"])
    assert (old, new["hosts"], new["voters"]) == (new, ["a", "c", "b"], 1)
    assert ssh_plan.extend(new, plan("a"), "abc") == (new, new)
    for other in (plan("b"), plan("a,b", a={"slots": 1})):
        old, new = ssh_plan.extend(plan("a"), other, ["a"])
        assert old != new
