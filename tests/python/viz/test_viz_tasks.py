"""Pictures of tasks: who ran what, how much each node held, where nodes stand, who stole."""

from __future__ import annotations

import sys
from types import SimpleNamespace
from typing import Any

import pytest

import hustings as hs
from fault_tasks import wait_here
from harness import eventually
from hustings.history.attempts import task_rows
from hustings.viz import gantt
from legibility import check_legible


def imagined(columns: int, rows: int, **knobs: Any) -> hs.TaskRun:
    work = hs.Workload(tasks=12 * columns * rows, sizes="exponential")
    config = hs.Config(placement="random", assign_reach=2.5, **knobs)
    return hs.TaskSimulation(
        columns * rows, workload=work, positions=hs.grid(columns, rows), config=config, seed=1
    ).run()


def title(ax: Any) -> str:
    return str(ax.get_title(loc="left"))


@pytest.mark.matrix
@pytest.mark.parametrize("columns", [2, 4, 8])
@pytest.mark.parametrize("draw", [hs.viz.tasks, hs.viz.load, hs.viz.map, hs.viz.steals])
def test_every_picture_is_legible(draw: Any, columns: int) -> None:
    run = imagined(columns, max(2, columns // 2))
    check_legible(draw(run).figure)


def test_attempts_at_the_same_time_do_not_cover_each_other() -> None:
    work = hs.Workload(durations_s=[1.0] * 8)
    ax = hs.viz.tasks(hs.TaskSimulation(1, slots=4, workload=work).run())
    boxes = [path.get_extents() for collection in ax.collections for path in collection.get_paths()]
    assert [round(box.height, 3) for box in boxes] == [0.2] * 8
    assert not any(a.padded(-1e-3).overlaps(b) for a in boxes for b in boxes if a is not b)


def test_a_gantt_chart_has_a_bar_for_each_attempt() -> None:
    run = imagined(4, 2)
    ax = hs.viz.tasks(run)
    assert f"{run.tasks} attempts" in title(ax)
    bars = sum(len(collection.get_paths()) for collection in ax.collections)
    assert bars == run.tasks
    again = hs.viz.tasks(list(run.task_rows))
    assert title(again) == title(ax)


def test_steals_are_arrows_from_victim_to_thief() -> None:
    run = imagined(4, 2)
    assert run.steals > 0
    ax = hs.viz.steals(run)
    pairs = {(steal.victim, steal.thief) for steal in run.events.steals()}
    assert f"{run.steals} steals between {len(pairs)} pairs" in title(ax)
    assert len(ax.patches) == len(pairs)


@pytest.mark.slow
def test_a_live_cluster_has_a_map_too(cluster: hs.Cluster) -> None:
    assert title(hs.viz.map(cluster)) == "Where nodes stand: 3 nodes"
    assert "steals between" in title(hs.viz.steals(cluster))


@pytest.mark.parametrize(
    ("draw", "obj", "error", "text"),
    [
        (hs.viz.tasks, 3, TypeError, "int: give a Cluster, a simulated run"),
        (hs.viz.tasks, [{"at_us": 1}], TypeError, "rows of a history"),
        (hs.viz.tasks, [], ValueError, "nothing to draw"),
        (hs.viz.map, 3, TypeError, "int: give a simulated run, a cluster, or nodes"),
        (hs.viz.steals, [], TypeError, "list: give a simulated run, a cluster, or nodes"),
        (hs.viz.load, [], ValueError, "no events"),
    ],
)
def test_what_cannot_be_drawn_is_refused(
    draw: Any, obj: Any, error: type[Exception], text: str
) -> None:
    with pytest.raises(error, match=text):
        draw(obj)


def read_attempts(obj):
    return gantt._attempts_in(gantt._rows_of(obj), obj.events)


@pytest.mark.slow
def test_the_tasks_of_a_live_cluster_are_drawn_on_the_nodes_that_ran_them() -> None:
    places = {"n1": (0, 0), "n2": (1, 0), "n3": (0, 1)}
    with hs.Cluster.local(3, slots=1, positions=places, config=hs.Config.ci()) as cluster:
        futures = [cluster.options(run_in="thread").submit(abs, -i) for i in range(12)]
        assert hs.gather(*futures) == list(range(12))
        drawn = sorted(attempt.node for attempt in read_attempts(cluster))
        assert drawn == sorted(future.node_name for future in futures)
        assert "12 attempts" in hs.viz.tasks(cluster).get_title(loc="left")
        assert "12 tasks on 3 nodes" in hs.viz.map(cluster).get_title(loc="left")


@pytest.mark.slow
def test_an_attempt_ends_when_its_node_is_killed() -> None:
    script = [(1, "kill", "n1")]
    run = hs.Simulation(3, tasks_per_s=9, task_s=2, script=script, heal=False).run(seconds=5)
    lost = [attempt for attempt in read_attempts(run) if attempt.node == "n1" and not attempt.ended]
    assert lost
    assert max(attempt.until_s for attempt in lost) <= 1


@pytest.mark.slow
def test_tasks_that_only_waited_on_a_killed_node_are_not_drawn(gate: Any) -> None:
    config = hs.Config.ci(placement="random", steal=hs.StealPolicy(per_task=0))
    with hs.Cluster.local(2, voters=1, slots=1, config=config) as cluster:
        eventually(lambda: len(cluster.members()) == 2)
        futures = [cluster.submit(wait_here, gate.path) for _ in range(30)]

        def has_queue():
            # A member may be listed before it takes tasks, and nothing is stolen here.
            futures.append(cluster.submit(wait_here, gate.path))
            return cluster.members()[1].queued >= 2

        eventually(has_queue)
        cluster.kill("n2")
        gate.open()
        hs.gather(*futures, timeout=60)
        nodes = [attempt.node for attempt in read_attempts(cluster)]
    assert (nodes.count("n1"), nodes.count("n2")) == (len(futures), 1)


@pytest.mark.slow
def test_a_bar_begins_when_its_runner_is_ready_and_ends_when_its_node_is_killed():
    config = hs.Config.ci(limits=hs.Limits(ready_runners=0))
    with hs.Node.start_all([hs.Node("a", slots=0, config=config)]) as nodes:
        nodes.register("sleep", "time:sleep")
        nodes.add_node("w", slots=1)
        future = nodes.submit("sleep", 600)
        eventually(lambda: nodes.events.filter("runner_ready"))
        nodes.kill("w")
        eventually(lambda: future.history()[-1].kind == "node_lost")
        (killed,) = nodes.events.faults()
        ready = nodes.events.filter("runner_ready")[-1]  # a slow import has a row of its own
        assert [row["at_us"] for row in task_rows(nodes)] == [ready["at_us"], killed.at_us]
        assert hs.viz.tasks(nodes).get_legend().get_texts()[-1].get_text() == "killed"
        future.cancel(kill=True)
        nodes.restart("w")
        hs.wait([nodes.submit("sleep", -1)], 60)
        assert hs.viz.tasks(nodes).get_legend().get_texts()[-1].get_text() == "failed"


@pytest.mark.slow
@pytest.mark.parametrize("options", [{}, {"timeout": 600}, {"run_in": "thread"}])
def test_the_import_of_a_function_is_no_part_of_its_bar(options, tmp_path, monkeypatch):
    name = f"slow_import_{len(str(options))}"
    source = "import time\ntime.sleep(0.1)\nAT = time.time()\ndef imported_at():\n    return AT\n"
    (tmp_path / f"{name}.py").write_text(source)
    monkeypatch.syspath_prepend(tmp_path)
    node = hs.Node("a", slots=1, allow_threads=True, config=hs.Config.ci())
    with hs.Node.start_all([node]) as nodes:
        nodes.register("imported_at", f"{name}:imported_at")
        del sys.modules[name]
        imported_at = nodes.cluster.options(**options).submit("imported_at").result(60)
        eventually(lambda: nodes.events.filter("runner_ready", since_us=int(imported_at * 1e6)))
        started, ended = (row["at_us"] / 1e6 for row in task_rows(nodes))
    assert min(imported_at, ended) <= started <= ended


def test_a_ready_runner_delays_only_the_attempt_that_it_was_started_for():
    steps = [(1, "assigned", "a", 1), (2, "stolen", "b", 2), (3, "crashed", "b", 2)]
    steps += [(4, "assigned", "b", 3), (6, "succeeded", "b", 3)]
    # The node's number omits the first assignment, so it equals that of another in the history.
    ready = {"task_id": "t", "node_name": "b", "attempt": 2, "at_us": 5_000_000}
    cluster = SimpleNamespace(
        tasks=lambda limit: [{"task_id": "t", "attempt": 3, "submitted_at": 0.5}],
        history=lambda task: [hs.TaskEvent(*step) for step in steps],
        events=SimpleNamespace(name_of=str, filter=lambda kind: [ready], faults=list),
        members=list,
    )
    assert [row["at_us"] / 1e6 for row in task_rows(cluster)] == [2, 3, 5, 6]
