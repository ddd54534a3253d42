"""Real nodes with default settings behind slow links, and with little time on a processor.
``tests/rust/simulated_slowness.rs`` asserts the times and the terms."""

import contextlib
import os
import threading
import time
import urllib.request

import pytest

import hustings as hs
from harness import eventually, run_command, whole
from processes import Group, Spec
from slow_link import SlowLink


def make_group(folder, **changes):
    options = ["--allow-pickle", "--metrics", "127.0.0.1:0"]
    return Group(Spec(folder, **{"disk": False, "slots": 0, "options": options, **changes}))


def put_behind(link, node, group):
    """The other nodes and the clients are told the link's address."""
    for one in group:
        at = one.command.index("--join") + 1
        one.command[at] = one.command[at].replace(node.place, link.address)
    node.command += ["--advertise", link.address]


def connect(*addresses):
    return hs.Cluster.connect(*addresses, timeout=60, allow_pickle=True)


def accept(cluster):
    assert cluster.submit(abs, -1).accepted(60)


@pytest.mark.slow
def test_voters_behind_slow_proxies_name_their_links_and_replace_their_leader(tmp_path):
    group = make_group(tmp_path)
    with contextlib.ExitStack() as stack:
        for node in group:
            put_behind(stack.enter_context(SlowLink(node.place, 0.2)), node, group)
        stack.enter_context(group)
        cluster = stack.enter_context(connect(*group.places))
        accept(cluster)
        slow = "slow    the link between"
        eventually(lambda: slow in run_command("status", "--connect", group.places[0]).stdout)
        one = group["n1"]
        eventually(lambda: "n1 and n2 is slow: a round trip takes" in one.log.read_text())
        with urllib.request.urlopen(f"http://{one.metrics_address}/metrics") as answer:
            assert 'hustings_voter_is_slow{voter="n2",part="link"} 1' in answer.read().decode()
        # However short the wait, the cluster has its quorum.
        leader = cluster.wait_leader(0.001)
        hs.Cluster.connect(*group.places, timeout=0).close()
        with pytest.raises(hs.WaitTimeoutError):
            cluster.submit(abs, -1).accepted(0.001)
        group[leader.name].kill()
        accept(cluster)


def test_voters_that_never_run_at_the_same_time_replace_their_leader(tmp_path):
    is_over = threading.Event()

    def throttle(nodes):
        while not is_over.is_set():
            for node in nodes:
                node.resume()
                time.sleep(0.1)
                node.freeze()
                time.sleep(0.15)
        for node in nodes:
            node.resume()

    with make_group(tmp_path) as group, connect(*group.places) as cluster:
        eventually(lambda: whole(cluster))
        old = group[cluster.wait_leader().name]
        thread = threading.Thread(target=throttle, args=([x for x in group if x is not old],))
        thread.start()
        try:
            old.kill()
            accept(cluster)
        finally:
            is_over.set()
            thread.join()


@pytest.mark.slow
def test_a_script_on_a_slow_link_sends_its_tasks_once(tmp_path):
    group, size = make_group(tmp_path, voters=1), 40_000
    with SlowLink(group.places[0], bytes_per_s=400_000) as link:
        put_behind(link, group["n1"], group)
        with group, connect(link.address) as cluster:
            accept(cluster)
            futures = [cluster.submit(len, os.urandom(size)) for _ in range(60)]
            assert all(future.accepted(60) for future in futures)
            assert link.bytes_sent < 1.2 * size * len(futures)


@pytest.mark.slow
def test_a_new_voter_on_a_slow_link_gets_the_state_once(tmp_path):
    size, settings = 40_000, tmp_path / "settings.toml"
    settings.write_text("[limits]\nlog_entries = 100\n")
    group = make_group(tmp_path, voters=1, options=["--allow-pickle", "--config", str(settings)])
    with group, connect(*group.places) as cluster:
        for n in range(200):
            cluster.submit(len, os.urandom(size) if n < 100 else b"").accepted(60)
        new = group.add_voter()
        with SlowLink(new.place, bytes_per_s=400_000) as link:
            put_behind(link, new, [])
            new.start()
            eventually(lambda: cluster.snapshot().quorum.startswith("2 of 2"), 90)
            assert size * 100 < link.bytes_sent < 1.2 * size * 100
