"""Which failures are retried, and when."""

from __future__ import annotations

import time
from collections.abc import Iterator
from pathlib import Path

import pytest

import execution_tasks
import hustings as hs
import retry_tasks
from clusters import connected, local_cluster
from harness import eventually, run_script
from processes import free_ports


@pytest.fixture(scope="module", params=[True, False], ids=["pickle", "safe"])
def cluster(request: pytest.FixtureRequest) -> Iterator[hs.Cluster]:
    """One node with one runner, where pickle is allowed, and where it is not."""
    if request.param:
        with local_cluster(1, name="retries", slots=1) as made:
            yield made
        return
    place = f"127.0.0.1:{free_ports(1)[0]}"
    tasks = ["retry_tasks", "execution_tasks"]
    node = hs.Node(name="plain", listen=place, join=[place], voters=1, tasks=tasks, slots=1)
    with node, connected(place) as made:
        yield made


@pytest.mark.matrix
@pytest.mark.parametrize(
    ("kind", "attempts"), [("Busy", 3), ("VeryBusy", 3), ("Gone", 1), ("KeyError", 1)]
)
def test_only_the_named_classes_and_their_children_are_retried(
    cluster: hs.Cluster, kind: str, attempts: int
) -> None:
    future = cluster.submit(retry_tasks.fail_as, kind)
    with pytest.raises(retry_tasks.KINDS[kind], match=f"attempt {attempts}"):
        future.result(60)
    assert future.attempt == attempts


@pytest.mark.slow
@pytest.mark.parametrize("run_in", ["process", "thread"])
def test_a_task_asks_for_its_next_attempt(cluster: hs.Cluster, run_in: str) -> None:
    again = retry_tasks.ask_again.options(run_in=run_in)
    began = time.monotonic()
    future = cluster.submit(again, 0.3, 3)
    assert future.result(60) == 3
    assert time.monotonic() - began >= 0.6
    with pytest.raises(hs.Retry, match=r"not yet after 3: .* give it more") as caught:
        cluster.submit(again, None, 9).result(60)
    assert caught.value.reason == "not yet after 3"


def test_a_task_that_waits_for_days_takes_no_place(cluster: hs.Cluster) -> None:
    waiting = cluster.submit(retry_tasks.ask_again, 3 * 86_400, 2)
    eventually(lambda: waiting.why().kind == "delayed")
    assert 2.9 < float(waiting.why().facts["left_s"]) / 86_400 <= 3
    assert cluster.submit(retry_tasks.ask_again, 0, 1).result(60) == 1
    assert waiting.cancel()


def test_a_bad_wait_is_the_tasks_own_error(cluster: hs.Cluster) -> None:
    with pytest.raises(ValueError, match=r"in_=-1: give seconds"):
        cluster.submit(retry_tasks.ask_wrongly).result(60)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("rules", "attempts"),
    [({"retry_on": TimeoutError}, 2), ({"retry_on": KeyError}, 1), ({"no_retry_on": OSError}, 1)],
)
def test_a_timeout_is_a_timeout_error_also_when_it_was_killed(
    cluster: hs.Cluster, rules: dict[str, type], attempts: int
) -> None:
    options = cluster.options(retries=1, timeout=0.2, **rules)
    for task in (execution_tasks.sleep_long, execution_tasks.swallow):
        future = options.submit(task)
        with pytest.raises(hs.TaskTimeoutError):
            future.result(60)
        assert future.attempt == attempts, task


SCRIPT = """
import hustings as hs

class Busy(Exception):
    pass

class VeryBusy(Busy):
    pass

@hs.task(retries=1, retry_on=Busy)
def fail(kind):
    raise kind(hs.get_context().attempt)

with hs.Cluster.local(1, slots=1, isolated=True) as c:
    print([fail.submit(kind).exception(60).args for kind in (VeryBusy, KeyError)])
"""


@pytest.mark.slow
def test_classes_of_a_script_are_known_again() -> None:
    done = run_script(SCRIPT)
    assert done.stdout == "[(2,), (1,)]\n", done.stderr


@pytest.mark.parametrize("run_in", ["process", "thread"])
def test_a_function_that_has_done_its_work_is_not_called_again(
    cluster: hs.Cluster, run_in: str, tmp_path: Path
) -> None:
    called = tmp_path / "called"
    again = retry_tasks.return_what_cannot_travel.options(run_in=run_in)
    with pytest.raises((TypeError, hs.NotSerializableError), match="lock"):
        cluster.submit(again, str(called)).result(60)
    assert called.read_text() == "x"


def test_a_rule_knows_a_class_that_was_defined_in_a_function() -> None:
    class Local(Exception):
        pass

    @hs.task(retries=2, retry_on=Local)
    def fail_once() -> int:
        if hs.get_context().attempt == 1:
            raise Local
        return hs.get_context().attempt

    with hs.Cluster.local(1, name="local-rules", config=hs.Config.ci()) as made:
        assert made.submit(fail_once).result(60) == 2
