"""After Ctrl-C a script does not wait for tasks that a broken store keeps from being accepted."""

from __future__ import annotations

import shlex
import subprocess
import sys
import time

import pytest

import hustings as hs
from harness import eventually, run_command
from hustings._client import interrupts

SCRIPT = """
import asyncio, os, signal, sys
import hustings as hs

def submit():
    future = cluster.submit(len, os.urandom(2 << 20))
    print(future._asked_id, flush=True)

def work():
    submit()
    raise KeyboardInterrupt

async def main():
    async with cluster:
        submit()
        signal.raise_signal(signal.SIGINT)
        await asyncio.sleep(3600)

signal.signal(signal.SIGINT, signal.default_int_handler)
cluster = hs.Cluster.connect(sys.argv[1], allow_pickle=True, close_timeout=3600)
"""
ENDINGS = ["with cluster: work()", "work()", "try: work()\nfinally: cluster.close()"]
ENDINGS += ["asyncio.run(main())"] if sys.version_info >= (3, 11) else []


def hang(path):
    open(path, "w").close()
    time.sleep(3600)


def test_an_earlier_interrupt_counts_only_at_the_exit(monkeypatch):
    monkeypatch.setattr(sys, "last_value", KeyboardInterrupt(), raising=False)
    assert (interrupts.is_handled(), interrupts.is_handled(at_exit=True)) == (False, True)


@pytest.mark.slow
@pytest.mark.parametrize("ending", ENDINGS)
def test_a_connection_closes_without_its_timeout(tmp_path, ending):
    (store := tmp_path / "store").mkdir()
    with hs.Cluster.local(1, slots=1, config=hs.Config.ci(), external_store=store) as cluster:
        cluster.submit(len, bytes(2 << 20)).result(60)
        store.rename(tmp_path / "unmounted")
        command = [sys.executable, "-c", SCRIPT + ending, cluster.members()[0].address]
        ended = subprocess.run(command, capture_output=True, text=True, timeout=120)
        (tmp_path / "unmounted").rename(store)
    assert ended.returncode != 0
    assert ended.stdout.split()[0] in ended.stderr, "it names the task that was not accepted"


@pytest.mark.slow
def test_an_interrupted_connection_says_how_to_end_the_calls_that_run_on(
    tmp_path, monkeypatch, capfd
):
    begun = tmp_path / "begun"
    monkeypatch.setattr("hustings.cluster.shutdown._LAST_LOOK_S", 60.0)
    with hs.Cluster.local(1, slots=1, config=hs.Config.ci(), on_exit="cancel") as cluster:
        address = cluster.members()[0].address

        def inputs():
            yield str(begun)
            eventually(begun.exists)
            raise KeyboardInterrupt

        with (
            pytest.raises(KeyboardInterrupt, match="keep their slots"),
            hs.Cluster.connect(address, allow_pickle=True) as connection,
        ):
            connection.map(hang, inputs())
        said = capfd.readouterr().err
        assert "goes on with 1 tasks" in said
        command = shlex.split(said.partition("End them with: hustings ")[2].splitlines()[0])
        assert run_command(*command, "--connect", address).returncode == 0
        assert cluster.submit(abs, -1).result(60) == 1
