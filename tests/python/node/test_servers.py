"""Nodes that are started one by one, as a server's script does."""

import contextlib
import uuid
from importlib.resources import files

import pytest

import hustings as hs
from harness import ROOT, eventually, run_command
from processes import free_ports

CONFIG = hs.Config.ci()


def group(names="abc", **options):
    return hs.Node.start_all(hs.Node(x, **{"slots": 0, "config": CONFIG, **options}) for x in names)


@pytest.mark.slow
@pytest.mark.parametrize("listed", ["localhost", "127.0.0.1"])
def test_founders_with_host_names_start_after_a_timeout_and_run_tasks(listed):
    ports, hosts = free_ports(3), ["localhost", "127.0.0.1", "localhost"]
    common = {"join": [f"{listed}:{x}" for x in ports], "voters": 3, "slots": 1, "config": CONFIG}
    nodes = [hs.Node(f"n{i}", listen=f"{hosts[i]}:{ports[i]}", **common) for i in range(3)]
    with contextlib.ExitStack() as stack:
        for node in nodes:
            stack.callback(node.stop, 0)
        double = nodes[0].task(name="double")(lambda x: 2 * x)
        with pytest.raises(hs.StoppedError, match="start"):
            nodes[0].submit(double, 1)
        with pytest.raises(hs.WaitTimeoutError):
            nodes[0].start(0.05)
        nodes[1].start(wait=False)
        nodes[2].start()
        nodes[0].start()
        assert double.submit(1).result(30) == nodes[1].submit("double", 1).result(30) == 2
        assert list(nodes[0].map(double, [2, 3])) == [4, 6]
    with pytest.raises(hs.NoClusterError):
        double.submit(1)


def test_a_short_name_and_an_id_of_text_find_their_function_and_task():
    with group("a", slots=1) as nodes:
        for name in ("__main__.work", "__main__.twice", "other.twice", "__main__.homework"):
            nodes.register(name, "operator:neg")
        assert nodes.submit("__main__.homework", 1).result(30) == -1
        with pytest.raises(hs.TaskNotRegisteredError):
            nodes.submit("twice", 1).result(30)
        for _ in range(2):
            future = nodes.cluster.options(task_id="task-1").submit("work", 2)
            assert future.result(30) == -2
        namespace = uuid.uuid5(uuid.NAMESPACE_URL, "hustings:task")
        assert future.task_id == str(uuid.uuid5(namespace, "task-1"))
        assert nodes.metrics()["accepted"] == 2
        assert run_command("why", "task-1", HUSTINGS_CONNECT=nodes.addresses[0]).returncode == 0
        for text in ("", " ", "1234", "2027-01-01"):
            with pytest.raises(hs.InvalidTaskIdError):
                nodes.cluster.options(task_id=text)
    assert nodes.history("task-1")[-1].kind == "succeeded"


@pytest.mark.slow
@pytest.mark.parametrize("is_local", [False, True])
def test_every_client_sees_the_injected_faults_once(is_local):
    with hs.Cluster.local(3, config=CONFIG) if is_local else group(["n1", "n2", "n3"]) as own:
        with hs.Cluster.connect(*(x.address for x in own.members())) as early:
            own.resume(own.freeze("n1"))
            own.restart(own.kill("n2"))
            done = own.events.faults()
            assert [(x.what, x.node) for x in done] == [("frozen", "n1"), ("killed", "n2")]
            eventually(lambda: early.events.faults() == done)
        with hs.Cluster.connect(*(x.address for x in own.members())) as late:
            eventually(lambda: late.events.faults() == done)


@pytest.mark.slow
def test_the_buttons_of_a_group_kill_and_heal():
    from hustings.integrations.dashboard.controls import Controls

    with group() as nodes, contextlib.closing(nodes.watch()) as widget:
        assert len(widget.early["status"]["members"]) == 3
        controls = Controls.of(nodes.cluster)
        controls.act("kill", "b")
        assert controls.state()["nodes"]["b"] == "killed"
        assert (controls.act("heal", None), nodes["b"].state) == ("healed: b", "running")


@pytest.mark.slow
def test_groups_that_pile_up_and_an_assignment_without_effect_are_reported():
    with group(["piled"]), group(["piled"]) as (node,):
        with pytest.warns(hs.HustingsWarning, match="2 earlier groups"):
            group(["piled"]).stop()
        with pytest.raises(AttributeError, match="score_fn"):
            node.idle = 0.1


def test_the_package_has_the_proto_files():
    path = "proto/hustings/v1/client.proto"
    assert (files("hustings") / path).read_text() == (ROOT / path).read_text()


@pytest.mark.slow
def test_a_kill_in_the_middle_of_a_write_is_no_failure_of_the_node(tmp_path):
    (node,) = group("a", data_dir=tmp_path)
    node.register("negate", "operator:neg")
    lives = []
    for _ in range(20):
        futures = [node.submit("negate", x) for x in range(200)]
        futures[0].accepted(30)
        lives.append(node._node)
        node._node.abort()
        node.abort()
        node.start()
    node.stop(0)
    assert [life.failure for life in lives if life.failure] == []


def test_a_period_that_no_node_declares_is_refused():
    with pytest.raises(hs.ConfigError, match="every= or cron="):
        hs.Node("a", slots=0).task(name="tick", every="2s")(lambda: None)
