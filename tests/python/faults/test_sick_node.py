"""A node that fails a function, a frozen runner, and what the cluster says about them."""

from __future__ import annotations

import json
import os
import signal
import time
import urllib.request
import uuid
from pathlib import Path

import pytest

import hustings as hs
from harness import eventually, run_command
from processes import free_ports


@hs.task(name="export", retries=3)
def export(unmounted):
    node = hs.get_context().node
    if Path(unmounted, node).exists():
        raise OSError("the share is not mounted")
    time.sleep(0.05)
    return node


@pytest.mark.slow
def test_work_avoids_a_sick_node_until_it_recovers(tmp_path):
    sick = tmp_path / "n3"
    with hs.Cluster.local(3, slots=1, config=hs.Config.ci()) as cluster:

        def run(count):
            futures = [cluster.submit(export, str(tmp_path)) for _ in range(count)]
            return futures, set(hs.gather(*futures, timeout=60))

        eventually(lambda: "n3" in run(6)[1], 60)
        sick.touch()
        futures, nodes = run(40)
        assert nodes == {"n1", "n2"}
        status = run_command("status", "--connect", cluster.leader.address).stdout
        assert "avoided n3 keeps failing export: OSError: the share is not mounted" in status
        assert any("n3 is avoided" in str(cluster.why(future)) for future in futures)
        eventually(lambda: cluster.events.filter("node_avoided"))

        sick.unlink()
        eventually(lambda: "n3" in run(6)[1], 60)
        eventually(lambda: cluster.events.filter("node_recovered"))
        assert cluster._client.status()["avoided_nodes"] == []


def fail_on_the_first_node(file):
    node = hs.get_context().node
    if not Path(file).exists():
        Path(file).write_text(node)
    if Path(file).read_text() == node:
        raise OSError("the share is not mounted")
    return "done"


async def fail_in_a_coroutine(file):
    return fail_on_the_first_node(file)


@hs.workflow(retries=2)
def plain(file):
    return hs.get_context().step(fail_on_the_first_node, file)


@hs.workflow(retries=2)
async def awaiting(file):
    return await hs.get_context().step(fail_in_a_coroutine, file)


@pytest.mark.slow
@pytest.mark.parametrize("backoff", [0, 0.05])
@pytest.mark.parametrize("workflow", [plain, awaiting])
def test_a_step_is_retried_on_another_node(cluster, tmp_path, workflow, backoff):
    future = cluster.submit(workflow.options(backoff=backoff), str(tmp_path / "first"))
    assert future.result(60) == "done"


def test_a_task_that_is_run_again_by_hand_goes_to_another_node(cluster, tmp_path):
    for number in range(5):
        failed = cluster.submit(fail_on_the_first_node, str(tmp_path / str(number)))
        assert isinstance(failed.exception(60), OSError)
        assert cluster.retry(failed)[0].result(60) == "done"


@pytest.mark.slow
def test_a_metric_names_the_sick_node(tmp_path):
    (tmp_path / "sick").touch()
    place = f"127.0.0.1:{free_ports(1)[0]}"
    options = {"slots": 1, "allow_pickle": True, "config": hs.Config.ci()}
    with (
        hs.Node(
            "well", listen=place, join=[place], voters=1, metrics="127.0.0.1:0", **options
        ) as well,
        hs.Node("sick", join=[well.address], **options),
        hs.Cluster.connect(well.address, allow_pickle=True) as cluster,
    ):

        def scrape():
            hs.gather(*[cluster.submit(export, str(tmp_path)) for _ in range(10)], timeout=60)
            with urllib.request.urlopen(f"http://{well.metrics_address}/metrics") as answer:
                return answer.read().decode()

        eventually(lambda: 'node_avoided{member="sick",task="export"} 1' in scrape(), 60)


def freeze_once(file):
    if not Path(file).exists():
        Path(file).touch()
        os.kill(os.getpid(), signal.SIGSTOP)
    return "done"


async def freeze_a_shared_runner_once(file):
    return freeze_once(file)


@pytest.mark.slow
@pytest.mark.parametrize(
    "task", [hs.task(freeze_once), hs.task(concurrency=10)(freeze_a_shared_runner_once)]
)
def test_requeue_ends_a_frozen_runner_and_costs_nothing(cluster, tmp_path, task):
    begun = tmp_path / "begun"
    future = cluster.options(retries=0).submit(task, str(begun))
    eventually(begun.exists)
    line = ["requeue", str(future.task_id)[-8:], "--json", "--connect", cluster.leader.address]
    assert json.loads(run_command(*line).stdout) == {str(future.task_id): True}
    assert future.result(60) == "done"
    kinds = [event.kind for event in future.history()]
    assert "requeued" in kinds
    assert not {"failed", "crashed"} & set(kinds)
    assert not cluster.requeue(future)
    with pytest.raises(hs.TaskNotFoundError):
        cluster.requeue(uuid.uuid4())
