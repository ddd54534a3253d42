"""Single nodes in a script or notebook: started together, replaced, and failing at random."""

import gc
import textwrap
import threading

import pytest

import hustings as hs
from harness import eventually, run_script
from hustings._local import scoring
from hustings.history.attempts import task_rows
from processes import free_ports

CI = hs.Config.ci()


def free_addresses(count):
    return [f"127.0.0.1:{port}" for port in free_ports(count)]


def founders(addresses, folder=None):
    options = {"voters": len(addresses), "join": addresses, "config": CI, "slots": 1}
    return [
        hs.Node(f"n{i}", listen=address, data_dir=folder and folder / f"n{i}", **options)
        for i, address in enumerate(addresses, 1)
    ]


def test_a_founder_that_waits_alone_names_both_ways_to_start_several():
    addresses = free_addresses(3)
    node = founders(addresses)[0]
    with pytest.raises(hs.WaitTimeoutError, match=r"start\(wait=False\) or hs.Node.start_all"):
        node.start(timeout=0.2)

    def names_the_missing():
        with pytest.raises(hs.WaitTimeoutError) as caught:
            node.wait_ready(0)
        return f"waits for the founders at {', '.join(sorted(addresses[1:]))}" in str(caught.value)

    eventually(names_the_missing)
    node.abort()


@pytest.mark.slow
def test_founders_start_in_a_loop_and_the_cell_can_run_again(tmp_path):
    free, rounds = free_addresses(5), []
    for count, folder in (3, None), (3, None), (3, tmp_path), (3, tmp_path), (5, None):
        addresses = free[:count]
        rounds.append([node.start(wait=False) for node in founders(addresses, folder)])
        for node in rounds[-1]:
            node.register("triple", lambda x: 3 * x)
            node.wait_ready()
        with hs.Cluster.connect(*addresses) as cluster:
            assert cluster.submit("triple", 5).result(timeout=60) == 15
            alive = {member.id for member in cluster.members() if member.alive and member.voter}
            assert alive <= {node.id for node in rounds[-1]}
    assert {node.state for nodes in rounds[:-1] for node in nodes} == {"stopped"}
    hs.NodeGroup(rounds[-1]).stop()


@pytest.mark.slow
def test_a_founder_that_is_replaced_alone_takes_its_seat_and_the_cluster_goes_on(gate):
    addresses = free_addresses(3)
    made = founders(addresses)
    for node in made:
        node.register("wait", "fault_tasks:wait_here")
    with hs.Node.start_all(made) as nodes, hs.Cluster.connect(*addresses) as cluster:
        future = cluster.submit("wait", gate.path)
        future.accepted(timeout=60)
        with founders(addresses)[0].start(wait=False) as new:
            eventually(lambda: new.role in ("follower", "leader"))
            gate.open()
            assert future.result(timeout=60) > 0
            assert [node.state for node in nodes] == ["stopped", "running", "running"]


@pytest.mark.slow
def test_a_group_with_data_directories_replaces_its_namesakes(tmp_path):
    def start():
        return hs.Node.start_all(hs.Node(x, config=CI, data_dir=tmp_path / x) for x in "abc")

    old = start()
    with start() as new:
        assert [node.id for node in new] == [node.id for node in old]
        assert {node.state for node in old} == {"stopped"}
        eventually(lambda: len(new.members()) == 3)
    assert {member.name for member in new.members()} == {"a", "b", "c"}


def test_a_worker_replaces_its_namesake_and_a_refused_one_ends():
    with hs.Node.start_all([hs.Node("a", config=CI)]) as (leader,):
        old = hs.Node("w", join=[leader.address], config=CI).start()
        with hs.Node("w", join=[leader.address], config=CI) as new:
            assert (old.state, new.role) == ("stopped", "worker")
        twin = hs.Node("a", join=[leader.address], config=CI)
        with pytest.raises(hs.InvalidPeersError, match="in use"):
            twin.start()
        assert (twin.state, leader.state) == ("stopped", "running")


@pytest.mark.slow
def test_a_node_that_does_not_wait_runs_on_without_a_reference():
    (address,) = free_addresses(1)
    founders([address])[0].start(wait=False)
    gc.collect()
    with hs.Cluster.connect(address) as cluster:
        assert cluster.wait_leader().name == "n1"
    founders([address])[0].start().stop()


def test_another_name_does_not_replace_a_node():
    with hs.Node.start_all([hs.Node("a", config=CI)]) as (first,):
        with pytest.raises(hs.BindError, match="This process's node 'a' listens there"):
            hs.Node("b", listen=first.address, join=[first.address], voters=1).start()
        assert first.role == "leader"


@pytest.mark.slow
def test_all_of_a_group_know_the_synthetic_score_of_its_leader():
    places = {"a": (0, 0), "b": (1, 0), "c": 2}
    loads = hs.loads.constant([0.1, 0.9, 0.5])
    made = (hs.Node(name, idle=loads, position=places, config=CI) for name in places)
    with hs.Node.start_all(made) as nodes:
        leader = nodes[nodes.wait_leader()]
        follower = next(node for node in nodes if node is not leader)

        def known_score():
            known = follower.leader  # a follower learns of the leader after its election
            return known and known.score

        eventually(lambda: known_score() == pytest.approx(leader.score, abs=0.02))
        eventually(lambda: "synthetic" in repr(follower.leader))
        assert "synthetic" in nodes._repr_html_()
        positions = {**places, "c": (2, 0)}
        eventually(lambda: {m.name: m.position for m in nodes.members()} == positions)
        leader.abort()
        assert nodes.wait_leader().name != leader.name
        eventually(lambda: leader.name in {x.from_node for x in nodes.events.failovers()})


def test_a_group_that_cannot_start_leaves_no_node_running():
    with hs.Node.start_all([hs.Node("a", config=CI)]) as (first,):
        made = [hs.Node("b"), hs.Node("c"), hs.Node("d", listen=first.address)]
        with pytest.raises(hs.BindError):
            hs.Node.start_all(made)
    assert {node.state for node in made} == {"stopped"}


@pytest.mark.slow
@pytest.mark.parametrize("kind", ["kill", "freeze", "partition"])
def test_nodes_fail_at_random_and_lose_no_task(kind):
    config = hs.Config.ci(faults=hs.RandomFailures(0.5, 0.3, kinds=(kind,), seed=3))
    made = [hs.Node(name, config=config, slots=1) for name in "abc"]
    for node in made:
        node.register("double", lambda x: 2 * x)
    with hs.Node.start_all(made, timeout=60) as nodes, hs.Cluster.connect(*nodes.addresses) as c:
        futures = [c.options(retries=9).submit("double", i) for i in range(5)]
        eventually(lambda: sum(fault.until_us is not None for fault in nodes.events.faults()) >= 2)
        assert [future.result(timeout=90) for future in futures] == [0, 2, 4, 6, 8]
        assert {future.node_name for future in futures} <= {"a", "b", "c"}
        assert {row["node"] for row in task_rows(c)} <= {"a", "b", "c"}


def test_a_script_ends_while_its_nodes_fail_and_score():
    code = """
        import hustings as hs
        config = hs.Config.ci(faults=hs.RandomFailures(0.1, 0.1, spare_majority=False))
        hs.Node.start_all([hs.Node("a", config=config, score_fn=lambda load: 0.5)])
        print("started")
    """
    done = run_script(textwrap.dedent(code))
    assert (done.returncode, done.stdout, done.stderr) == (0, "started\n", "")


@pytest.mark.slow
@pytest.mark.parametrize("isolated", [False, True])
def test_an_own_score_elects_the_leader_of_a_local_cluster(isolated):
    options = {"idle": [0.9, 0.6, 0.2], "config": CI, "isolated": isolated, "slots": 1}
    with hs.Cluster.local(3, score_fn=lambda load: 1 - load.cpu_available, **options) as cluster:
        expected = pytest.approx([0.1, 0.4, 0.8], abs=0.01)
        eventually(lambda: [member.score for member in cluster.members()] == expected)
        eventually(lambda: cluster.wait_leader().name == "n3")


@pytest.mark.matrix
@pytest.mark.parametrize(
    ("problem", "words"),
    [
        (lambda _: 1 / 0, "ZeroDivisionError"),
        (lambda _: 1.5, "returned 1.5"),
        (lambda _: float("nan"), "returned nan"),
        (lambda _: None, "returned None"),
        (lambda released: released.wait(), "has not returned"),
    ],
)
def test_a_node_whose_score_fails_keeps_the_last_one_and_warns(
    problem, words, monkeypatch, recwarn
):
    monkeypatch.setattr(scoring, "LIVE_TIMEOUT_S", 0.3)
    broken, released = threading.Event(), threading.Event()

    def score(_load):
        return problem(released) if broken.is_set() else 0.7

    with hs.Node.start_all([hs.Node("a", config=CI, score_fn=score)]) as (node,):
        eventually(lambda: node.score == pytest.approx(0.7))
        broken.set()
        (warning,) = eventually(lambda: [x for x in recwarn if words in str(x.message)])
        assert str(warning.message).startswith("node 'a' keeps its last score")
        assert warning.category is hs.HustingsWarning
        assert (node.score, node.role, node.term) == (pytest.approx(0.7), "leader", 1)
    released.set()
