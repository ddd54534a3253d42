"""Runs of a script on one data directory: what they say, and what they leave to each other."""

import json
import os
import random
import subprocess
import sys
import time

import pytest

import hustings as hs
from harness import SUPPORT, eventually
from hustings._platform import IS_LINUX
from reader_tasks import fan_out
from sample_tasks import pass_gate

KEYED = "plots.py", "`RATE`", "`scale`", "its code", "command line", "a.txt", "b.txt"
NATIVE = "tables/part-1", "tables/part-2"
RECORDED = "model.txt", "MODE", "getcontext().prec", *NATIVE


def run(folder, *arguments, **variables):
    command, env = [sys.executable, "-B", "job.py", *arguments], os.environ | variables
    done = subprocess.run(command, cwd=folder, env=env, capture_output=True, text=True, timeout=100)
    assert done.returncode == 0, done.stderr
    return done


def run_version(folder, state):
    text = (SUPPORT / "scripts" / "rerun_job.py").read_text()
    words = {"`RATE`": "RATE = ", "`scale`": "scale ", "its code": "work ", RECORDED[2]: "prec = 1"}
    for part, before in words.items():
        text = text.replace(f"{before}0", f"{before}{state[part]}")
    (folder / "job.py").write_text("\n" * state["blank lines"] + text)
    (folder / "plots.py").write_text(f"CAPTION = {state['plots.py']}")
    (folder / "tables").mkdir(exist_ok=True)
    for name in "a.txt", "b.txt", "model.txt", *NATIVE:
        (folder / name).write_text(str(state[name]))
    done = run(folder, str(state["command line"]), MODE=str(state["MODE"]))
    return json.loads(done.stdout), done.stderr


@pytest.mark.slow
@pytest.mark.timeout(300)
@pytest.mark.parametrize("seed", range(int(os.environ.get("RERUN_SEEDS", "1"))))
def test_under_random_edits_each_result_is_right_or_warned_of_and_each_miss_has_its_cause(
    tmp_path, seed
):
    state = dict.fromkeys([*KEYED, *RECORDED, "blank lines", "nothing"], 0)
    assert run_version(tmp_path, state)[1] == ""
    edited = [x for x in state if IS_LINUX or x not in NATIVE]
    for part in random.Random(seed).sample(edited, len(edited)):
        state[part] += 1
        rows, said = run_version(tmp_path, state)
        computed = [part in KEYED and part != other for other in ("b.txt", "a.txt")]
        assert [bool(attempts) for _, attempts, _ in rows] == computed, part
        assert all(got[:-1] == right[:-1] for got, _, right in rows)
        outside = (zip(RECORDED, got[-1], right[-1], strict=True) for got, _, right in rows)
        causes = {name for row in outside for name, got, right in row if got != right}
        causes |= {part} & set(KEYED)
        assert {x: said.count(x) for x in state if x in said} == dict.fromkeys(causes, 1), said
        assert bool(said) == bool(causes)


UNSTABLE = """
import os, hustings as hs
TOKEN = [os.getpid()]
def reads(): return len(TOKEN)
with hs.Cluster.local(1, slots=1, data_dir="state") as cluster:
    cluster.options(cache=True).submit(reads).result()
    cluster.options(cache=True).submit(len, TOKEN).result()
"""


@pytest.mark.slow
def test_a_value_that_differs_in_each_process_is_named(tmp_path):
    (tmp_path / "job.py").write_text(UNSTABLE)
    assert run(tmp_path).stderr == ""
    said = run(tmp_path).stderr
    assert "the global `TOKEN` changed, although no code was edited" in said
    assert "`builtins.len` again: argument 1 of its first call differs" in said


REPLACED = """
import hustings as hs
WORDS = set()
def prepare(): WORDS.add("the")
def count(_): return len(WORDS)
with hs.Cluster.local(1, slots=1, initializer=prepare) as cluster:
    print(cluster.options(cache=True).submit(count, 0).result())
    WORDS = set()
    print(*cluster.options(cache=True).map(count, [1, 2]), len(cluster.cached()))
"""


def test_a_runner_that_has_lost_the_state_of_its_initializer_stores_no_result(tmp_path):
    (tmp_path / "job.py").write_text(REPLACED)
    assert run(tmp_path).stdout == "1\n0 0 1\n"


@pytest.mark.slow
def test_abandoned_calls_are_held_until_they_are_joined(tmp_path, gate, capfd):
    def start(**options):
        return hs.Cluster.local(3, slots=1, data_dir=tmp_path / "state", **options)

    first = []
    for _ in range(2):
        with start(on_exit="cancel") as cluster:
            left = [cluster.options(cache=True).submit(pass_gate, gate.path, x) for x in range(9)]
            first = first or left
            total = cluster.submit(sum, left)
            cluster.flush()
    capfd.readouterr()
    with start() as cluster:
        eventually(lambda: len(cluster.tasks("assigned")) >= 3)
        assert cluster.options(cache=True).submit(pass_gate, str(tmp_path), 20).result(60) == 20
        eventually(lambda: not cluster.tasks("assigned"))
        cluster.kill(cluster.wait_leader())
        gate.open()
        joined = cluster.options(cache=True).submit(pass_gate, gate.path, 4)
        assert (joined.result(60), joined.attempt) == (4, 0)
    said = capfd.readouterr().err
    assert "9 of sample_tasks.pass_gate" in said
    assert "8 cached calls of an earlier run" in said
    assert "delayed" not in said
    with start() as cluster:
        assert "held" in str(cluster.why(first[0].task_id))
    said = capfd.readouterr().err
    assert ("2 of builtins.sum" in said, "pass_gate" in said) == (True, False)
    with start() as cluster:
        assert cluster.future(total.task_id).result(60) == 36


@pytest.mark.slow
def test_children_are_held_and_continued_with_their_parent(tmp_path, gate):
    def start(**options):
        return hs.Cluster.local(1, slots=1, data_dir=tmp_path / "state", **options)

    with start(on_exit="cancel") as cluster:
        cluster.options(cache="v1").submit(fan_out, gate.path)
        eventually(lambda: len(cluster.tasks()) == 4)
    with start() as cluster:
        assert cluster.options(cache="v1").submit(fan_out, str(tmp_path)).result(60) == [0, 1, 2]
    gate.open()
    with start() as cluster:
        joined = cluster.options(cache="v1").submit(fan_out, gate.path)
        assert (joined.result(60), joined.attempt) == ([0, 1, 2], 0)


@pytest.mark.slow
@pytest.mark.parametrize("name", [{"key": "k"}, {"keep": 600}, {"task_id": "task-1"}])
def test_a_call_with_a_name_is_not_held(tmp_path, gate, name):
    with hs.Cluster.local(1, slots=2, data_dir=tmp_path / "state", on_exit="cancel") as cluster:
        named = cluster.options(cache=True, **name).submit(pass_gate, gate.path, 1)
        plain = cluster.options(cache=True).submit(pass_gate, gate.path, 2)
        cluster.flush()
    with hs.Cluster.local(1, slots=2, data_dir=tmp_path / "state") as cluster:
        cluster.options(cache=True).submit(pass_gate, str(tmp_path)).result(60)
        eventually(lambda: "held" in str(cluster.why(plain.task_id)))
        gate.open()
        eventually(lambda: cluster.describe(named.task_id).state == "succeeded")
        assert cluster.future(plain.task_id).result(60) == 2


@pytest.mark.slow
def test_the_calls_of_a_later_stage_make_way_and_finish_in_the_end(tmp_path, gate):
    with hs.Cluster.local(1, slots=1, data_dir=tmp_path / "state", on_exit="cancel") as cluster:
        cluster.options(cache=True).submit(pass_gate, gate.path).accepted()
    with hs.Cluster.local(1, slots=1, data_dir=tmp_path / "state") as cluster:
        eventually(lambda: cluster.tasks("assigned"))
        assert cluster.submit(abs, -1).result(60) == 1
        gate.open()
    assert len(cluster.tasks("succeeded")) == 2


@pytest.mark.slow
def test_a_data_directory_opens_with_any_size(tmp_path):
    values = set()
    for n, voters, stored in (4, None, 3), (1, None, 3), (2, 1, 3), (5, None, 5), (6, 1, 5):
        with hs.Cluster.local(n, voters=voters, slots=1, data_dir=tmp_path) as cluster:
            values.add(cluster.options(cache=True).submit(time.time).result(60))
            assert sum(x.options["slots"] for x in cluster.nodes) == n
            assert sum(x.voter for x in cluster.members()) == stored
            if n == 4:
                cluster.remove_node("n4")
    assert len(values) == 1
