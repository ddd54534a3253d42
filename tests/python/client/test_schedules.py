"""Schedules: once for the whole cluster, whoever leads."""

from __future__ import annotations

import json
import time
from collections.abc import Iterator
from datetime import datetime, timedelta, timezone
from pathlib import Path
from typing import Any

import pytest

import hustings as hs
import schedule_tasks
from clusters import local_cluster
from harness import eventually, run_command


@pytest.fixture(scope="module")
def cluster() -> Iterator[hs.Cluster]:
    with local_cluster(3, name="schedules", slots=1) as made:
        yield made
        for schedule in made.schedules():
            schedule.remove()


def runs(path: Path) -> list[str]:
    return path.read_text().splitlines() if path.exists() else []


def test_it_runs_again_and_again_and_once_each_time_whoever_leads(
    cluster: hs.Cluster, tmp_path: Path
) -> None:
    path = tmp_path / "runs"
    made = cluster.schedule(schedule_tasks.note, str(path), every=1, name="ticks")
    assert (made.every, made.runs, made.paused, made.waiting) == (1.0, 0, False, False)
    eventually(lambda: len(runs(path)) >= 2)
    cluster.handover()
    had = len(runs(path))
    eventually(lambda: len(runs(path)) >= had + 2)
    made.pause()
    (now,) = [s for s in cluster.schedules() if s.name == "ticks"]
    eventually(lambda: len(runs(path)) == now.runs)
    assert len(set(runs(path))) == now.runs, "each run is a task of its own"
    assert now.run_now().result(30) is None
    assert len(runs(path)) == now.runs + 1
    made.remove()
    assert "ticks" not in [s.name for s in cluster.schedules()]


@pytest.mark.slow
def test_no_death_of_a_leader_runs_one_twice_or_forgets_it(
    isolated: hs.Cluster, tmp_path: Path
) -> None:
    path = tmp_path / "runs"
    isolated.schedule(schedule_tasks.note, str(path), every=1, overlap="allow", name="ticks")
    eventually(lambda: runs(path))
    first = isolated.wait_leader()
    isolated.kill(first.name)
    had = len(runs(path))
    eventually(lambda: len(runs(path)) >= had + 2)
    (ticks,) = isolated.schedules()
    ticks.pause()
    (ticks,) = isolated.schedules()
    eventually(lambda: len(set(runs(path))) == ticks.runs)
    assert ticks.skipped == 0


@pytest.mark.slow
def test_it_goes_on_after_all_nodes_were_down(tmp_path: Path) -> None:
    path, folder = tmp_path / "runs", tmp_path / "data"
    options = {"name": "again", "slots": 1, "config": hs.Config.ci(), "data_dir": folder}
    with hs.Cluster.local(1, **options) as made:
        made.wait_leader()
        made.schedule(schedule_tasks.note, str(path), every=1, name="ticks")
        eventually(lambda: runs(path))
    had = len(runs(path))
    with hs.Cluster.local(1, **options) as made:
        made.wait_leader()
        eventually(lambda: len(runs(path)) > had)
        (ticks,) = made.schedules()
        ticks.remove()
    assert len(set(runs(path))) == len(runs(path))


def test_a_pattern_says_when_it_comes_next(cluster: hs.Cluster) -> None:
    made = cluster.schedule(len, "abc", cron="0 3 * * mon-fri", tz="Europe/Paris", name="early")
    assert made.next_run is not None
    assert made.next_run.weekday() < 5
    assert made.next_run.astimezone(timezone.utc).hour in (1, 2)
    assert timedelta(0) < made.next_run - datetime.now(timezone.utc) < timedelta(days=4)
    assert made.run_now().result(30) == 3


@pytest.mark.parametrize(
    ("given", "text"),
    [
        ({}, "give either"),
        ({"every": "1h", "cron": "* * * * *"}, "give either"),
        ({"every": "15 minutes"}, "15m"),
        ({"every": 0.5}, "1 second"),
        ({"every": "1h", "tz": "UTC"}, "belongs to cron"),
        ({"cron": "0 3 * *"}, "minute, hour"),
        ({"cron": "0 25 * * *"}, "minute, hour"),
        ({"cron": "0 0 31 2 *"}, "never comes"),
        ({"cron": "0 3 * * *", "tz": "Paris"}, "Europe/Paris"),
        ({"every": "1h", "overlap": "maybe"}, "'skip'"),
    ],
)
def test_what_makes_no_sense_is_refused(
    cluster: hs.Cluster, given: dict[str, Any], text: str
) -> None:
    with pytest.raises(hs.ConfigError, match=text):
        cluster.schedule(dict, name="bad", **given)


@pytest.mark.slow
def test_nodes_declare_what_their_code_says(tmp_path: Path) -> None:
    options = {"name": "declared", "tasks": ["schedule_tasks"], "config": hs.Config.ci()}
    with hs.Cluster.local(1, **options) as made:
        made.wait_leader()
        found = eventually(made.schedules)
        assert [(s.name, s.every, s.declared) for s in found] == [("hourly", 3600.0, True)]
        assert found[0].run_now().result(30) == "done"
        with pytest.raises(hs.ConfigError, match="declared by the nodes"):
            made.schedule(len, "", every=9, name="hourly")
        address = str(made.nodes[0].address)
        listed = run_command("schedules", "--connect", address, "--json").stdout
        assert json.loads(listed)[0]["name"] == "hourly"
        run_command("schedules", "pause", "hourly", "--connect", address)
        assert made.schedules()[0].paused
        assert "paused" in run_command("schedules", "--connect", address).stdout


@pytest.mark.slow
def test_time_moves_them_in_tests(tmp_path: Path) -> None:
    path = tmp_path / "runs"
    with hs.testing.inline(tasks=["schedule_tasks"]) as c:
        assert [s.name for s in c.schedules()] == ["hourly"]
        c.schedule(schedule_tasks.note, str(path), every="15m", name="quarter")
        c.schedule(schedule_tasks.note, str(path), cron="30 4 * * *", name="night")
        began = time.monotonic()
        c.advance(24 * 3600)
        assert len(runs(path)) == 97
        assert time.monotonic() - began < 60
