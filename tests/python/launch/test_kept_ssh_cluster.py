"""A kept SSH cluster, here with a stand-in for ssh: ``up`` gives it new AWS keys, and ``down``
drops none of its work."""

from __future__ import annotations

import os

import pytest

import hustings as hs
from harness import eventually, run_command
from hustings._launch import ssh_plan
from s3_server import BUCKET, NEW_KEYS, S3Server
from skips import program

SSH = """#!/bin/sh
echo "$*" >> "$SITE/commands"
while [ "$1" != -- ]; do shift; done
shift 2; cd "$SITE"
exec env -i HOME="$PWD" TMPDIR="$PWD" PATH=/usr/bin:/bin sh -c "$*"
"""
ID, TOKEN = "AWS_ACCESS_KEY_ID", "AWS_SESSION_TOKEN"


def test_only_keys_are_taken_over_and_only_where_new_ones_are_given():
    old = {"env": {ID: "1", TOKEN: "1", "A": "1"}, "host_options": {"b": {"env": {ID: "1"}}}}
    common = ssh_plan.with_keys_of({"env": {ID: "2", "A": "2"}, "host_options": {}}, old)
    assert common == old | {"env": {ID: "2", "A": "1"}}
    own = {"host_options": {"b": {"env": {ID: "2"}}}}
    assert ssh_plan.with_keys_of({"env": None} | own, old) == old | own


@pytest.fixture
def site(tmp_path, monkeypatch):
    (tmp_path / "ssh").write_text(SSH)
    (tmp_path / "ssh").chmod(0o755)
    monkeypatch.setenv("PATH", f"{tmp_path}:{os.environ['PATH']}")
    monkeypatch.setenv("SITE", str(tmp_path))


@pytest.mark.slow
def test_down_drops_unfinished_tasks_and_unread_results_only_by_force(site):
    def refusal():
        done = run_command("down")
        assert (done.returncode, "hustings down default --force" in done.stderr) == (1, True), done
        return done.stderr

    try:
        with hs.Cluster.ssh("a", slots=1, keep=True, ship_code=False) as cluster:
            (late := cluster.options(delay="1h").submit(abs, -1)).accepted(60)
            assert "it has 1 unfinished task." in refusal()
            assert late.cancel()
            cluster.options(task_id="unread", delay=1).submit(abs, -2).accepted(60)
            cluster.close()
        with hs.Cluster.attach(ship_code=False) as cluster:
            eventually(lambda: cluster.tasks("succeeded"), 60)
            assert "it has 1 unread result." in refusal()
            assert cluster.future("unread").result(60) == 2
        assert (done := run_command("down")).stdout == "default/a: stopped\n", done.stderr
        with hs.Cluster.ssh("a", slots=1, keep=True, ship_code=False) as cluster:
            cluster.options(delay="1h").submit(abs, -1).accepted(60)
    finally:
        forced = run_command("down", "--grace=0", "--force")
    assert (forced.returncode, forced.stdout) == (0, "default/a: stopped\n")


@pytest.mark.slow
def test_up_renews_the_keys_and_keeps_accepted_work(site, tmp_path, monkeypatch):
    weed = program("weed", package="seaweedfs of conda-forge")
    for name in [x for x in os.environ if x.startswith("AWS_")]:
        monkeypatch.delenv(name)
    gate = str(tmp_path / "gate")

    def key_after_gate(data):
        import time

        while not os.path.exists(gate):
            time.sleep(0.05)
        return len(data), os.environ["AWS_ACCESS_KEY_ID"]

    def up(keys):
        words = [f"--external-store=s3://{BUCKET}", *(f"--env={x}" for x in s3.environment)]
        return run_command("up", "--ssh=a,b", "--slots=1", *words, **s3.environment | keys)

    with S3Server(weed, tmp_path) as s3:
        try:
            assert (first := up({})).returncode == 0, first
            with hs.Cluster.attach(ship_code=False) as cluster:
                stored = cluster.submit(bytes, 4 << 20)
                waiting = cluster.submit(key_after_gate, stored)
                stored.result(60)
                wrong = up(dict.fromkeys(NEW_KEYS, "hidden"))
                assert (wrong.returncode != 0, "keys do not work" in wrong.stderr) == (True, True)
                assert "keys" not in up({}).stderr
                renewed = up(NEW_KEYS)
                assert "the new AWS keys are in use on a, b" in renewed.stderr, renewed
                assert renewed.returncode == 0, renewed
                (tmp_path / "gate").touch()
                assert waiting.result(90) == (4 << 20, NEW_KEYS[ID])
                assert "keys" not in up(NEW_KEYS).stderr
            logs = [x.read_text() for x in (tmp_path / "commands", *tmp_path.rglob("node.log"))]
            shown = "".join([*logs, wrong.stdout, wrong.stderr, renewed.stdout, renewed.stderr])
            assert not [x for x in ("hidden", *NEW_KEYS.values()) if x in shown]
        finally:
            run_command("down", "--grace=0", "--force")
