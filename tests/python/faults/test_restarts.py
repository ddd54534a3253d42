"""A cluster comes back after restarts of most or all of its voters, and no second history goes
unnoticed."""

import json
import shlex
import shutil
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress

import pytest

import fault_tasks
import hustings as hs
from harness import TASKS, eventually, run_command
from processes import Group, NodeProcess, Spec, free_ports
from restart_orders import follow_status, is_whole, try_orders


def spec(folder, **options):
    return Spec(folder, **{"tasks": ["fault_tasks"], "slots": 1, "cwd": TASKS, **options})


def connect(*places):
    return hs.Cluster.connect(*places, timeout=60, close_timeout=1)


def accept_delayed(client):
    future = client.options(delay="1h").submit("fault_tasks.echo", "later")
    future.accepted(60)
    return future


def pending(client):
    return {task["task_id"] for task in client.tasks("pending", timeout=60)}


def echo(client, times=1):
    for n in range(times):
        assert client.submit("fault_tasks.echo", str(n)).result(60) == str(n)


def await_applied(client, *nodes):
    """Wait until these nodes have applied all that was accepted so far."""
    accepted = client.metrics()["accepted"]
    for node in nodes:
        place = getattr(node, "place", None) or node.address
        eventually(lambda at=place: client._client.status(at)["counters"]["accepted"] >= accepted)


def force(group, *options):
    return run_command("force-new-cluster", "--connect", ",".join(group.places), *options)


@pytest.mark.slow
@pytest.mark.parametrize("disk", [False, True], ids=["memory", "disk"])
@pytest.mark.timeout(300)  # it starts dozens of interpreters, one after the other
def test_three_voters_work_after_a_sample_of_all_orders_of_stops_and_starts(tmp_path, disk):
    # All three are down, by SIGKILL and by SIGTERM; then at most two are. The suite has all 90.
    orders = [(0, 1, 2, 1, 2, 0), (2, 0, 1, 2, 0, 1), (1, 2, 1, 0, 0, 2), (0, 0, 1, 2, 2, 1)]
    seen = try_orders(tmp_path, orders, disk=disk)
    if disk:
        assert set(seen) == {("by itself", "kept")}
    else:
        assert ("by itself", "lost") in seen, "founders that all came back empty"


def test_status_prints_the_command_that_continues_from_the_surviving_log(tmp_path):
    with Group(spec(tmp_path, disk=False, workers=1)) as group, connect(*group.places) as client:
        eventually(lambda: sum(member.alive for member in client.members()) == 4)
        gate = tmp_path / "gate"
        running = client.submit("fault_tasks.wait_here", str(gate))
        kept = accept_delayed(client)
        await_applied(client, *group.voters)
        assert "has a leader" in force(group).stderr
        group.kill(group.nodes[:2])
        group.start(group.nodes[:1])
        refused = eventually(lambda: "does not answer" in (told := force(group).stderr) and told)
        assert f"n2 at {group.places[1]}" in refused
        group.start(group.nodes[1:2])
        told = run_command("status", "--connect", group.places[0] + "," + group.places[2])
        (line,) = [x.strip() for x in told.stdout.splitlines() if "force-new-cluster" in x]
        assert (told.returncode, "start " in told.stdout) == (1, False), told.stdout
        done = run_command(*shlex.split(line)[1:])
        assert (done.returncode, "log of n3" in done.stdout) == (0, True), done
        eventually(lambda: is_whole(client) and sum(m.alive for m in client.members()) == 4)
        gate.touch()
        assert running.result(60) > 0
        assert kept.task_id in pending(client)
        assert "may be lost" in run_command("status", "--connect", group.places[0]).stdout
        eventually(lambda: len(client.events.filter("recovered")))


@pytest.mark.slow
def test_voters_that_are_named_as_lost_are_not_waited_for_and_tokens_grow(tmp_path):
    with Group(spec(tmp_path)) as group, connect(*group.places) as client:
        eventually(lambda: is_whole(client))
        kept = accept_delayed(client)
        await_applied(client, group["n3"])
        group["n3"].kill()
        before = client.submit("fault_tasks.token").result(60)
        forgotten = accept_delayed(client)
        group.kill()
        group["n3"].start()
        assert force(group, "--lost", "n1").returncode == 1
        assert force(group, "--lost", "n1,n2").returncode == 0
        assert before < client.submit("fault_tasks.token").result(60) < 2**63
        assert isinstance(forgotten.exception(60), hs.TaskLostError)
        assert pending(client) == {kept.task_id}
        # It has accepted work that the new cluster lacks.
        group["n1"].start()
        assert group["n1"].wait() != 0
        assert "is kept" in group["n1"].last_words()
        assert run_command("force-new-cluster", str(group["n1"].data_dir)).returncode == 0
        echo(client)


def grown_cluster(folder, **options):
    """A first voter that was started without --join, and two that joined it."""
    group = Group(spec(folder, voters=1, **options))
    first = group.nodes[0].command
    for option in ("--voters", "--join"):
        del first[first.index(option) : first.index(option) + 2]
    group.add_voter()
    group.add_voter()
    return group


@pytest.mark.slow
@pytest.mark.parametrize("has_accepted", [False, True])
def test_a_first_voter_that_lost_its_disk_yields_to_its_cluster(tmp_path, has_accepted):
    with grown_cluster(tmp_path) as group, connect(*group.places[1:]) as client:
        eventually(lambda: is_whole(client))
        kept, first = accept_delayed(client), group["n1"]
        first.kill()
        shutil.rmtree(first.data_dir)
        for other in group.nodes[1:] if has_accepted else ():
            other.freeze()
        first.start()
        if has_accepted:
            with connect(first.place) as alone:
                accept_delayed(alone)
            for other in group.nodes[1:]:
                other.resume()
            assert first.wait() != 0
            assert "accepted 1 tasks" in first.last_words()
            assert any(first.data_dir.iterdir())
        else:
            eventually(lambda: is_whole(client), 60)
        assert pending(client) == {kept.task_id}


@pytest.mark.slow
def test_a_voter_that_joined_the_emptied_first_one_yields_with_it(tmp_path):
    with grown_cluster(tmp_path, disk=False) as group, connect(group.places[2]) as client:
        eventually(lambda: is_whole(client))
        kept = accept_delayed(client)
        await_applied(client, group["n3"])
        group["n3"].freeze()
        group.kill(group.nodes[:2])
        group.start(group.nodes[:2])
        with connect(group.places[0]) as second:
            eventually(lambda: second._client.status(group.places[1])["seated"])
        group["n3"].resume()
        eventually(lambda: follow_status(group), 60)
        eventually(lambda: is_whole(client))
        assert pending(client) == {kept.task_id}


@pytest.mark.slow
@pytest.mark.parametrize("is_late", [False, True])
def test_status_at_empty_founders_finds_the_voters_that_joined_later(tmp_path, is_late):
    group = Group(spec(tmp_path, disk=False))
    founders, later = list(group.nodes), [group.add_voter(), group.add_voter()]

    def status():
        told = run_command("status", "--connect", ",".join(group.places[:3]), "--json")
        return json.loads(told.stdout or "{}")

    with group:
        with connect(*group.places) as client:
            eventually(lambda: all(client._client.status(x.place)["seated"] for x in later))
            kept = accept_delayed(client)
            await_applied(client, *later)
        if is_late:
            for node in later:
                node.freeze()
            group.kill(founders)
            group.start(founders)
            with connect(*group.places[:3]) as second:
                accept_delayed(second)
                await_applied(second, *founders)
            for node in later:
                node.resume()
            eventually(lambda: f"n4 at {later[0].place}" in str(status().get("second_history")))
        group.kill(founders)
        group.start(founders)
        command = eventually(lambda: (status().get("needed") or {}).get("command"), 60)
        assert run_command(*shlex.split(command)[1:]).returncode == 0
        with connect(*group.places) as client:
            assert pending(client) == {kept.task_id}


@pytest.mark.slow
def test_a_client_follows_its_former_cluster_when_a_restore_is_undone(tmp_path):
    with Group(spec(tmp_path, voters=1)) as group, connect(*group.places) as client:
        folder, file = group["n1"].data_dir, str(tmp_path / "backup")
        assert run_command("backup", file, "--connect", group.places[0]).returncode == 0
        group.kill()
        folder.rename(tmp_path / "original")
        assert run_command("restore", file, "--data-dir", str(folder)).returncode == 0
        group.start()
        echo(client)
        group.kill()
        shutil.rmtree(folder)
        (tmp_path / "original").rename(folder)
        group.start()
        echo(client)


@pytest.mark.slow
def test_a_follower_that_was_rolled_back_joins_under_a_new_id(tmp_path):
    with Group(spec(tmp_path)) as group, connect(*group.places) as client:
        eventually(lambda: is_whole(client))
        leader = client.wait_leader().name
        rolled, other = (node for node in group if node.name != leader)
        rolled.freeze()
        shutil.copytree(rolled.data_dir, tmp_path / "copy")
        rolled.resume()
        kept = accept_delayed(client)
        await_applied(client, rolled)
        echo(client, 10)
        rolled.kill()
        shutil.rmtree(rolled.data_dir)
        (tmp_path / "copy").rename(rolled.data_dir)
        rolled.start()
        eventually(lambda: is_whole(client) and rolled.id not in {m.id for m in client.members()})
        other.kill()
        assert pending(client) == {kept.task_id}


@pytest.mark.slow
def test_a_voter_whose_committed_entries_the_leader_lacks_stops_and_keeps_them(tmp_path):
    with Group(spec(tmp_path)) as group, connect(*group.places) as client:
        eventually(lambda: is_whole(client))
        for node in group.nodes[:2]:
            node.freeze()
            shutil.copytree(node.data_dir, tmp_path / f"{node.name}.copy")
            node.resume()
        lost = accept_delayed(client)
        echo(client, 10)
        await_applied(client, group["n3"])
        group["n3"].freeze()
        group.kill(group.nodes[:2])
        for node in group.nodes[:2]:
            shutil.rmtree(node.data_dir)
            (tmp_path / f"{node.name}.copy").rename(node.data_dir)
        group.start(group.nodes[:2])
        with connect(*group.places[:2]) as second:
            # Its term must be the later one, or the voter with the complete log just takes over.
            known = max(row["term"] for row in client.events)
            while second.wait_leader(60).term <= known + 1:
                second.handover(timeout=60)
            group["n3"].resume()
            assert group["n3"].wait() != 0
            assert "was committed" in group["n3"].last_words()
            assert lost.task_id not in pending(second)
        with pytest.raises(RuntimeError, match="is kept"):
            group["n3"].start()


@pytest.mark.slow
@pytest.mark.parametrize(("lost", "new"), [(1, 1), (1, 400), (400, 1)])
def test_a_voter_stops_if_old_copies_of_the_others_reuse_its_term(tmp_path, monkeypatch, lost, new):
    # With 400 tasks, the entries at which the histories part are in a snapshot.
    monkeypatch.setenv("HUSTINGS_LIMITS__LOG_ENTRIES", "100")
    with Group(spec(tmp_path)) as group:
        with connect(*group.places) as client:
            eventually(lambda: is_whole(client))
        group.kill()
        for node in group.nodes[:2]:
            shutil.copytree(node.data_dir, tmp_path / f"{node.name}.copy")
        group.start()
        with connect(*group.places) as client:
            echo(client, lost)
            await_applied(client, group["n3"])
            term = client.wait_leader(60).term
        group["n3"].kill()
        group.kill()
        for node in group.nodes[:2]:
            shutil.rmtree(node.data_dir)
            (tmp_path / f"{node.name}.copy").rename(node.data_dir)
            # Two starts, since the third voter has seen one and would refuse an earlier one.
            node.start()
            node.kill()
        group.start(group.nodes[:2])
        with connect(*group.places[:2]) as client:
            while client.wait_leader(60).term < term:
                client.handover(timeout=60)
            echo(client, new)
            group["n3"].launch()
            assert group["n3"].wait() != 0
            assert "has lost accepted work" in group["n3"].last_words()
            echo(client)
        # Whichever log ends later, the others do not give up theirs for that of the third.
        command = ("force-new-cluster", str(group["n3"].data_dir))
        former = json.loads(run_command(*command, "--json").stdout)["cluster"]
        assert run_command(*command, "--cluster", former).returncode == 0
        group["n3"].start()
        for node in group.nodes[:2]:
            assert node.wait() != 0
            assert "is kept" in node.last_words()


@pytest.mark.slow
def test_a_client_that_follows_a_new_cluster_warns(tmp_path, caplog):
    with Group(spec(tmp_path, voters=1, disk=False)) as group, connect(*group.places) as client:
        lost = accept_delayed(client)
        group.kill()
        group.start()
        assert isinstance(lost.exception(60), hs.TaskLostError)
        eventually(lambda: "a new cluster" in caplog.text)
        echo(client)


@pytest.mark.slow
def test_a_client_that_starts_with_new_nodes_can_use_every_option(tmp_path):
    for turn in range(3):
        with Group(spec(tmp_path / str(turn))) as group, connect(*group.places) as client:
            assert client.options(keep="1h").submit("fault_tasks.echo", "x").result(60) == "x"


@pytest.mark.slow
@pytest.mark.parametrize("requests", [20, 200])
def test_a_node_resumes_after_many_requests_have_timed_out(requests):
    def time_out(_):
        with suppress(hs.NoQuorumError):  # the first may be answered before SIGSTOP takes effect
            cluster._client.status(node.address, 0.1)

    with hs.Cluster.local(3, isolated=True, slots=1) as cluster, ThreadPoolExecutor(20) as threads:
        node = cluster.freeze("n1")
        # A node closes a connection on which it finds more than 64 cancelled requests.
        list(threads.map(time_out, range(requests)))
        waiting = threads.submit(cluster.clock_rate, node, 1.01)
        time_out(None)
        cluster.resume(node)
        waiting.result(60)
        assert cluster._client.status(node.address, 60)["clock_rate"] == 1.01


@pytest.mark.slow
def test_founders_that_share_a_name_are_refused(tmp_path):
    places = [f"127.0.0.1:{port}" for port in free_ports(3)]
    twins = [NodeProcess(spec(tmp_path, disk=False), "pi", place, places) for place in places[:2]]
    try:
        for twin in twins:
            twin.launch()
        eventually(lambda: not all(twin.alive for twin in twins))
        assert '"pi"' in twins[0].last_words()
    finally:
        for twin in twins:
            twin.kill()


def test_a_deleted_data_directory_ends_its_node(tmp_path):
    with Group(spec(tmp_path, voters=1)) as group:
        folder = group["n1"].data_dir
        # A node that is starting may create a file while the others are deleted.
        eventually(lambda: shutil.rmtree(folder, ignore_errors=True) or not folder.exists())
        assert group["n1"].wait() == 1
        assert str(group["n1"].data_dir) in group["n1"].last_words()


@pytest.mark.slow
def test_no_command_prints_the_control_characters_of_a_task(tmp_path):
    text = "row \x1b[2J\x07"
    with Group(spec(tmp_path, voters=1, disk=False)) as group, connect(*group.places) as client:
        failed = client.options(key=text[:3]).submit("fault_tasks.refuse", text)
        assert failed.exception(60)
        for words in (
            ["why", failed.task_id],
            ["failed", failed.task_id],
            ["result", failed.task_id],
            ["output", failed.task_id],
            ["submit", "fault_tasks.refuse", json.dumps([text])],
            ["failed"],
            ["tasks"],
            ["events", "--all"],
        ):
            told = run_command(*words, "--connect", group.places[0])
            assert "\x1b" not in told.stdout + told.stderr, words
            assert words[0] == "events" or r"\x1b[2J" in told.stdout + told.stderr, words


# --- nodes of this process


def local(n, **options):
    return hs.Cluster.local(n, slots=1, config=hs.Config.ci(), on_exit="cancel", **options)


def accept_delayed_call(cluster):
    future = cluster.options(delay="1h").submit(fault_tasks.echo, "later")
    future.accepted(60)
    return future


@pytest.mark.slow
@pytest.mark.parametrize("isolated", [False, True])
def test_a_local_cluster_continues_from_its_last_log_and_then_from_none(isolated):
    with local(4, voters=3, isolated=isolated) as cluster:
        kept = accept_delayed_call(cluster)
        await_applied(cluster, cluster.nodes[2])
        for killed, is_kept in ((["n1", "n2"], True), (["n1", "n2", "n3"], False)):
            for name in killed:
                cluster.kill(name)
            for name in killed:
                cluster.restart(name)
            assert cluster.submit(fault_tasks.echo, "now").result(60) == "now"
            assert (kept.task_id in pending(cluster)) == is_kept
            eventually(lambda: is_whole(cluster))
            eventually(lambda: {x.id for x in cluster.nodes} == {x.id for x in cluster.members()})
        assert isinstance(kept.exception(60), hs.TaskLostError)


@pytest.mark.slow
def test_a_rolling_restart_of_a_local_cluster_in_memory_loses_nothing():
    with local(3) as cluster:
        kept = accept_delayed_call(cluster)
        addresses = [node.address for node in cluster.nodes]
        for name in ("n1", "n2", "n3") * 2:
            cluster.kill(name)
            cluster.restart(name)
        assert pending(cluster) == {kept.task_id}
        assert [node.address for node in cluster.nodes] == addresses
        assert cluster._client.status()["recovery"] is None


@pytest.mark.slow
def test_a_local_cluster_that_lacks_its_stored_voters_says_so(tmp_path):
    local(3, data_dir=tmp_path).close()
    for name in "n2", "n3":
        shutil.rmtree(tmp_path / name)
    with pytest.raises(hs.ConfigError, match="also has the voters n2, n3"):
        local(1, data_dir=tmp_path)
    with pytest.raises(hs.ConfigError, match="also has the voters n3, n2"):
        local(2, data_dir=tmp_path)


@pytest.mark.slow
def test_a_local_cluster_on_the_directories_of_two_clusters_says_so(tmp_path):
    for name in "ab":
        local(3, data_dir=tmp_path / name).close()
    shutil.rmtree(tmp_path / "a" / "n3")
    (tmp_path / "b" / "n3").rename(tmp_path / "a" / "n3")
    with pytest.raises(hs.ConfigError, match="logs of different clusters"):
        local(3, data_dir=tmp_path / "a")


@pytest.mark.slow
def test_a_local_cluster_that_is_restored_beside_its_other_voters_says_so(tmp_path):
    file, folder = str(tmp_path / "backup"), tmp_path / "data"
    with local(1) as cluster:
        assert run_command("backup", file, "--connect", cluster.nodes[0].address).returncode == 0
    restore = ("restore", file, "--data-dir", str(folder / "n1"))
    assert run_command(*restore).returncode == 0
    with local(3, data_dir=folder) as cluster:
        accept_delayed_call(cluster)
        await_applied(cluster, *cluster.nodes)
    shutil.rmtree(folder / "n1")
    assert run_command(*restore).returncode == 0
    with pytest.raises(hs.DivergedError, match="on one node only"):
        local(3, data_dir=folder)


@pytest.mark.slow
def test_tasks_that_were_not_accepted_are_not_reported_as_kept(tmp_path, capsys):
    cluster = hs.Cluster.local(3, slots=1, config=hs.Config.ci(), data_dir=tmp_path)
    accept_delayed_call(cluster)
    for node in cluster.nodes:
        cluster.kill(node)
    with pytest.raises(hs.UnacceptedError), cluster:
        cluster.submit(fault_tasks.echo, "never")
    told = capsys.readouterr().err
    assert f"1 unfinished tasks are kept in {tmp_path}; 1 tasks were not accepted" in told


@pytest.mark.slow
def test_a_group_continues_when_its_killed_nodes_are_restarted():
    nodes = (hs.Node(name, tasks=["fault_tasks"], slots=1, config=hs.Config.ci()) for name in "abc")
    with hs.Node.start_all(nodes) as group:
        with group[group.wait_leader()].leadership(30) as lead:
            before = lead.token
        group.kill("a")
        group.kill("b")
        group.restart("a")
        group["b"].start()
        assert group.submit("fault_tasks.echo", "now").result(60) == "now"
        with group[group.wait_leader()].leadership(30) as lead:
            assert before < lead.token < 2**63


@pytest.mark.slow
def test_the_first_voter_may_die_as_soon_as_the_third_counts_as_one():
    for _ in range(10):
        with hs.Node.start_all([hs.Node("a", slots=0, config=hs.Config.ci())]) as group:
            for name in "bc":
                group.add_node(name, voter=True)
            group.kill("a")
            assert group.wait_leader().name in "bc"


@pytest.mark.slow
@pytest.mark.parametrize(("killed", "restarted"), [(2, 0), (3, 2)])
def test_a_script_that_has_killed_the_majority_of_its_cluster_ends(killed, restarted):
    cluster = hs.Cluster.local(3, slots=1, config=hs.Config.ci())
    future = cluster.submit(fault_tasks.breathe, 3600)
    future.accepted(60)
    for node in cluster.nodes[:killed]:
        cluster.kill(node)
    for node in cluster.nodes[:restarted]:
        cluster.restart(node)
    with pytest.raises(hs.DroppedTasksError, match="drops 1 unfinished"), cluster:
        pass
    assert future.cancelled()
