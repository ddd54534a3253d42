"""A group of nodes does what a local cluster does, and both can be looked at after their end."""

import gc
import socket
import textwrap
import time
import weakref

import matplotlib
import pytest

import hustings as hs
from harness import eventually, run_script, whole
from hustings.cluster import shutdown
from hustings.viz import plane

matplotlib.use("Agg")
CI = hs.Config.ci()
PLOTS = ("elections", "scores", "tasks", "load", "map", "steals", "messages", "picture")


def start(names="abc", folder=None, **options):
    options = {"slots": 1, "config": CI, **options}
    return hs.Node.start_all(hs.Node(x, data_dir=folder and folder / x, **options) for x in names)


def draw_all(source):
    from matplotlib import pyplot

    try:
        return {name: getattr(hs.viz, name)(source) for name in PLOTS}
    finally:
        pyplot.close("all")


@pytest.mark.slow
@pytest.mark.parametrize("on_disk", [False, True])
def test_a_crashed_node_is_inspected_and_starts_again_with_its_functions(tmp_path, on_disk):
    with start(folder=tmp_path if on_disk else None, idle=0.8) as nodes:
        node = nodes[nodes.wait_leader()]
        node.register("negate", lambda x: -x)
        address, term, identity = node.address, node.term, node.id
        assert nodes.kill(node) is node
        assert (node.role, node.term, node.address, node.leader) == ("stopped", term, address, None)
        assert node.score == pytest.approx(0.8, abs=0.1)
        assert (len(node.members()), node.tasks(), node.metrics()["accepted"]) == (3, [], 0)
        assert nodes.wait_leader().name != node.name
        node.start()
        assert (node.address, node.id == identity) == (address, on_disk)
        assert nodes.submit("negate", 4).result(60) == -4
        eventually(lambda: whole(nodes))
        assert [(x.what, x.until_us is None) for x in nodes.events.faults()] == [("killed", False)]
        assert node.events.filter("became_leader", term=term)
        with pytest.raises(hs.StoppedError, match="is running"):
            node.start()


@pytest.mark.slow
def test_a_whole_group_starts_again(tmp_path):
    with start(folder=tmp_path) as nodes:
        nodes.register("negate", "operator:neg")
        future = nodes.submit("negate", 4)
    with hs.Node.start_all(nodes):
        assert nodes.cluster.future(future.task_id).result(60) == future.result() == -4


@pytest.mark.slow
def test_a_partition_holds_for_a_node_that_restarts_behind_it(tmp_path):
    with start(folder=tmp_path, slots=0) as nodes:
        old = nodes.wait_leader().name
        nodes.partition([old], set("abc") - {old})
        assert nodes.wait_leader().name != old
        nodes[old].abort()
        nodes[old].start(wait=False)
        assert len(nodes[old].snapshot().faults) == len(nodes.faults()) == 4
        with (
            pytest.raises(hs.FaultInjectionDisabledError),
            hs.Cluster.connect(*nodes.addresses) as c,
        ):
            c.heal()
        nodes.heal()
        nodes[old].wait_ready()
        assert nodes.faults() == []


@pytest.mark.slow
def test_a_frozen_node_says_so_and_can_be_resumed_or_killed():
    with start(slots=0) as nodes:
        node = nodes.freeze(nodes.wait_leader())
        assert (node.role, node.tasks()) == ("frozen", [])
        assert nodes.wait_leader().name != node.name
        with pytest.raises(hs.ConfigError, match="it is frozen"):
            nodes.restart(node)
        nodes.resume(node).wait_ready()
        nodes.kill(nodes.freeze(node))
        nodes.restart(node.name).wait_ready()
        with pytest.raises(hs.ConfigError, match="no such node"):
            nodes.kill("z")


def test_an_added_node_has_the_functions_and_may_vote():
    with start("a", slots=0) as nodes:
        nodes.register("negate", "operator:neg")
        worker = nodes.add_node(slots=1, position=(1, 2))
        future = nodes.submit("negate", 4)
        assert (future.result(60), future.node_name, worker.role) == (-4, "n2", "worker")
        nodes.add_node("b", voter=True)
        assert {m.name for m in nodes.members() if m.voter} == {"a", "b"}
        with pytest.raises(hs.ConfigError, match="has that name"):
            nodes.add_node("b")


@pytest.mark.slow
def test_the_functions_of_a_script_are_submitted_and_a_stale_copy_warns():
    code = """
        import warnings
        import hustings as hs
        FACTOR = 2
        with hs.Node.start_all([hs.Node("a", slots=1)]) as nodes:
            @nodes["a"].task
            def scale(x):
                return FACTOR * x
            def plain(x):
                return x + 1
            def unknown():
                pass
            nodes.register("add one", plain)
            print(scale.options(retries=1).submit(21).result(), list(scale.map([1, 2])))
            print(list(nodes.map(plain, [1, 2])))
            with hs.Cluster.connect(*nodes.addresses):
                print(scale.submit(4).result())
            try:
                nodes.submit(unknown)
            except hs.TaskNotRegisteredError as error:
                print("@node.task" in str(error))
            FACTOR = 3
            try:
                scale.submit(1)
            except hs.HustingsWarning as warning:
                print("register it again" in str(warning))
            nodes.register(scale.name, scale)
            print(scale.submit(1).result())
    """
    done = run_script(textwrap.dedent(code))
    assert (done.stdout, done.stderr) == ("42 [2, 4]\n[2, 3]\n8\nTrue\nTrue\n3\n", "")


@pytest.mark.slow
def test_the_end_of_the_block_finishes_the_tasks_and_all_can_be_plotted_afterwards():
    with start(allow_pickle=True) as nodes:
        futures = [nodes.submit(time.sleep, 0.01) for _ in range(9)]
        nodes.freeze(nodes.wait_leader())
    assert [future.result(0) for future in futures] == [None] * 9
    assert ({node.role for node in nodes}, nodes.leader) == ({"stopped"}, None)
    assert nodes.metrics()["succeeded"] == len(nodes.tasks("succeeded")) == 9
    assert nodes.history(futures[0])[-1].kind == "succeeded"
    assert {member.name for member in nodes.members()} == set("abc")
    assert "9 tasks" in draw_all(nodes)["map"].get_title("left")
    draw_all(list(nodes))
    with pytest.raises(hs.StoppedError, match="no node runs"):
        nodes.submit(abs, 1)


@pytest.mark.slow
@pytest.mark.parametrize("is_crash", [False, True])
def test_a_rolling_restart_in_memory_keeps_the_accepted_tasks(is_crash):
    with start() as nodes:
        nodes.register("negate", "operator:neg")
        future = nodes.cluster.options(delay=2).submit("negate", 1)
        nodes.cluster.flush()
        for node in nodes:
            nodes.kill(node) if is_crash else node.stop()
            nodes.restart(node) if is_crash else node.start()
        assert future.result(60) == -1


@pytest.mark.slow
def test_a_group_whose_only_logs_are_dead_says_so_and_ends():
    lost = pytest.raises(hs.DroppedTasksError, match="majority of its voters is gone")
    with lost, start() as nodes:
        nodes.register("sleep", "time:sleep")
        nodes.submit("sleep", 600)
        nodes.cluster.flush()
        for name in "abc":
            nodes.kill(name)
        for name in "ab":
            nodes.restart(name)
        with pytest.raises(hs.WaitTimeoutError, match="Too many voters are down"):
            nodes.wait_leader(0)


@pytest.mark.slow
def test_stop_waits_for_the_tasks_within_its_grace(capsys):
    nodes = start("a")
    nodes.register("sleep", "time:sleep")
    future = nodes.submit("sleep", 0.2)
    nodes.stop(grace=600)
    assert future.result(0) is None
    nodes = hs.Node.start_all(nodes)
    future = nodes.submit("sleep", 600)
    nodes.stop(grace=0)
    assert future.cancelled()
    assert "1 unfinished tasks are cancelled" in capsys.readouterr().err


def test_an_error_in_the_block_does_not_wait_for_running_tasks(monkeypatch):
    graces, stop = [], hs.Node._stop
    monkeypatch.setattr(hs.Node, "_stop", lambda *args: (graces.append(args[1]), stop(*args)))
    with pytest.raises(ZeroDivisionError), start("a") as nodes:  # noqa: PT012
        nodes.register("sleep", "time:sleep")
        future = nodes.submit("sleep", 600)
        eventually(lambda: nodes.tasks("assigned"))
        raise ZeroDivisionError
    assert (future.cancelled(), graces) == (True, [0])


def test_an_orderly_end_is_no_fault_and_no_handover_in_the_history():
    with start(slots=0) as nodes:
        pass
    events = nodes.events
    assert (list(events.handovers()), list(events.faults())) == ([], [])
    assert [reign for reign in events.reigns() if reign.until_us is None] == []


def test_the_map_shows_a_lost_node_where_it_stood():
    places = {"a": (1.0, 5.0), "b": (2.0, 5.0), "c": (3.0, 5.0)}
    with start(slots=0, position=places) as nodes:
        nodes.kill("a")
        eventually(lambda: not any(x.alive for x in nodes.members() if x.name == "a"))
        assert plane._places(nodes, nodes.events) == places


def test_a_start_is_tried_again_when_its_port_is_free():
    with socket.create_server(("127.0.0.1", 0)) as server:
        address = f"127.0.0.1:{server.getsockname()[1]}"
        node = hs.Node("late", listen=address, voters=1, join=[address], slots=0, config=CI)
        with pytest.raises(hs.BindError):
            node.start()
    with node:
        assert node.role == "leader"


@pytest.mark.slow
def test_run_forever_hears_sigterm_while_it_waits_for_the_other_founders():
    code = """
        import hustings as hs, logging, os, signal
        from processes import free_ports
        class Terminate(logging.Handler):
            def emit(self, record):
                os.kill(os.getpid(), signal.SIGTERM)
        logging.getLogger("hustings").addHandler(Terminate(logging.WARNING))
        join = [f"127.0.0.1:{port}" for port in free_ports(3)]
        node = hs.Node("a", listen=join[0], voters=3, join=join, slots=0)
        node.run_forever()
        print(node.state)
    """
    done = run_script(textwrap.dedent(code))
    assert (done.stdout, done.returncode) == ("stopped\n", 0)


@pytest.mark.slow
def test_the_history_goes_on_when_all_nodes_restart_empty():
    nodes, winners = start(), []
    for life in range(2):
        with hs.Node.start_all(nodes) if life else nodes as nodes:
            winners.append(nodes.kill(nodes.wait_leader()).name)
            winners.append(nodes.wait_leader().name)
            nodes.register("negate", "operator:neg")
            assert nodes.submit("negate", 1).result(60) == -1
    events = nodes.events
    elections = [x for x in events.elections() if x.cause in ("founding", "failover")]
    assert [x.leader for x in elections] == winners
    assert [x.cause for x in elections] == ["founding", "failover"] * 2
    assert all(reign.until_us is not None for reign in events.reigns())
    assert max(x.at_us[-1] for x in events.scores().values()) >= elections[2].at_us
    assert events.replay().text.count("takes over") == 2
    assert "4 elections" in draw_all(nodes)["elections"].get_title("left")


@pytest.mark.parametrize("knows_members", [True, False])
def test_a_group_of_workers_leaves_the_tasks_of_its_cluster_alone(knows_members, monkeypatch):
    with start("a") as voters:
        voters.register("negate", "operator:neg")
        worker = hs.Node("w", join=[voters[0].address], config=CI, slots=0)
        with hs.Node.start_all([worker]) as workers:
            future = workers.cluster.options(delay=3600).submit("negate", 1)
            if not knows_members:  # as in the moment after it has joined
                assert future.accepted(60)
                status = worker._single.last_status() | {"members": []}
                monkeypatch.setattr(worker._single, "last_status", lambda: status)
        assert voters.cluster.why(future.task_id).kind == "delayed"
        voters.cluster.cancel(future.task_id)


def test_a_group_that_nobody_refers_to_ends():
    nodes = start("a", slots=0)
    nodes.heal()
    nodes[0].on_elected(lambda _: None)
    single = weakref.ref(nodes[0]._single)
    del nodes
    eventually(lambda: gc.collect() >= 0 and single() is None)


@pytest.mark.slow
@pytest.mark.parametrize("isolated", [False, True])
def test_a_local_cluster_is_inspected_and_plotted_after_its_block(isolated):
    with hs.Cluster.local(1, slots=1, config=CI, isolated=isolated, idle=[0.5]) as cluster:
        futures = [cluster.submit(abs, -1), cluster.submit(divmod, 1, 0)]
    assert (cluster.leader, cluster.term, cluster.metrics()["accepted"]) == (None, 1, 2)
    assert [task["task_id"] for task in cluster.tasks("failed")] == [futures[1].task_id]
    assert [task["task_id"] for task in cluster.tasks(name="abs")] == [futures[0].task_id]
    assert [event.kind for event in cluster.history(futures[0])][-1] == "succeeded"
    assert "2 attempts" in draw_all(cluster)["tasks"].get_title("left")


def test_only_the_latest_tasks_are_kept_and_that_is_said(monkeypatch):
    monkeypatch.setattr(shutdown, "MAX_KEPT", 2)
    with hs.Cluster.local(1, slots=1, config=CI) as cluster:
        futures = [cluster.submit(time.sleep, 0.002)]
        futures[0].result(60)
        futures += [cluster.submit(abs, -1) for _ in range(2)]
    with pytest.raises(hs.HustingsError, match="latest 2 of 3"):
        cluster.tasks()
    assert {task["task_id"] for task in cluster.tasks(limit=3)} == {x.task_id for x in futures[1:]}
    with pytest.raises(hs.TaskNotFoundError):
        cluster.history(futures[0])


@pytest.mark.slow
def test_a_member_never_logs_that_it_is_none(caplog):
    with start(slots=0) as nodes:
        nodes.kill("a")
        nodes.kill("b")
        # It logs after the same time as the others would, and has started later.
        with hs.Node("lonely", join=[nodes["a"].address], slots=0).start(wait=False):
            eventually(lambda: "lonely is no member" in caplog.text)
        assert "c is no member" not in caplog.text
