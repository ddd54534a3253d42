"""Nodes in this process and in child processes go through the same states."""

import inspect
import os
import re
import threading

import psutil
import pytest

import hustings as hs


@pytest.mark.matrix
@pytest.mark.parametrize("isolated", [False, True])
def test_a_node_is_frozen_killed_and_followed_by_one_at_its_address(isolated):
    with hs.Cluster.local(2, voters=1, slots=1, isolated=isolated) as cluster:
        with pytest.raises(hs.StoppedError, match="n2 is running, not frozen"):
            cluster.resume("n2")
        old = cluster.freeze("n2")
        with pytest.raises(hs.ConfigError, match="it is frozen"):
            cluster.restart(old)
        assert cluster.kill(old) is old
        fresh = cluster.restart(old)
        assert (old.state, fresh.state) == ("killed", "running")
        assert (old.answers(), fresh.answers()) == (False, True)
        assert (fresh.address, fresh.voter) == (old.address, False)
        assert fresh.id != old.id
        assert (fresh.pid != os.getpid()) == isolated
        assert cluster.nodes[1] is fresh
    assert fresh.state == "killed"


@pytest.mark.slow
def test_a_start_that_fails_leaves_no_child_process():
    before, lock = set(psutil.Process().children()), threading.Lock()
    with pytest.raises(hs.NotSerializableError, match="score_fn"):
        hs.Cluster.local(2, isolated=True, score_fn=lambda _: float(lock.locked()))
    with pytest.raises(hs.ConfigError, match="no_such_module"):
        hs.Cluster.local(2, isolated=True, tasks=["no_such_module"])
    started = set(psutil.Process().children()) - before
    assert [x for x in started if "hustings._local.node_main" in x.cmdline()] == []


@pytest.mark.parametrize("start", [hs.Node, hs.Cluster.local])
def test_the_documentation_of_a_start_names_every_parameter(start):
    names = inspect.signature(start).parameters
    assert [name for name in names if not re.search(f"``{name}[`=]", start.__doc__)] == []
