"""Tasks on nodes that cannot start runners, as while their Python is being replaced."""

import sys
from contextlib import contextmanager

import pytest

import hustings as hs
from harness import eventually


@pytest.fixture
def python(tmp_path):
    """An interpreter that does not exist yet."""
    return tmp_path / "python"


def node(name, python):
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(sys, "executable", str(python))
        return hs.Node(
            name, tasks=["fault_tasks"], slots=1, allow_pickle=True, config=hs.Config.ci()
        )


@contextmanager
def cluster_of(*nodes):
    with (
        hs.Node.start_all(nodes),
        hs.Cluster.connect(nodes[0].address, allow_pickle=True) as client,
    ):
        eventually(lambda: len(client.members()) == len(nodes))
        yield client


@pytest.mark.matrix
@pytest.mark.parametrize("function", ["fault_tasks.echo", lambda text: text])
def test_its_tasks_go_to_other_nodes_and_need_no_retry(function, python, caplog):
    python.touch()  # if it were missing, the nodes would report that and get no task
    with cluster_of(node("a", python), node("b", python), node("c", sys.executable)) as client:
        texts = list("abcdefghij")
        futures = [client.options(retries=0).submit(function, text) for text in texts]
        assert [future.result(60) for future in futures] == texts
        eventually(lambda: "no runner could be started" in caplog.text)


@pytest.mark.slow
def test_without_another_node_a_registered_function_waits_and_any_other_fails(python):
    with cluster_of(node("a", python)) as client:
        once = client.options(retries=0)
        waiting = once.submit("fault_tasks.echo", "kept")
        with pytest.raises(hs.TaskLostError, match=r"^no runner could be started.*No such file"):
            once.submit(lambda: 1).result(60)
        eventually(lambda: "no runner could be started" in str(client.why(waiting)))
        python.write_text(f'#!/bin/sh\nexec "{sys.executable}" "$@"\n')
        python.chmod(0o755)
        assert waiting.result(60) == "kept"
