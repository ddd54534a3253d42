"""Nodes without pickle run the functions that they registered, whichever way another one comes in;
with pickle, a client's functions are its own."""

from __future__ import annotations

import functools
import importlib
import os
import queue
import sys
import uuid
from collections.abc import Callable, Iterator
from contextlib import ExitStack
from pathlib import Path
from typing import Any

import grpc
import pytest

import hustings as hs
import registry_tasks as tasks
from clusters import connected
from harness import eventually, run_script
from hustings import _core

CI = hs.Config.ci()


def node(name: str = "strict", **options: Any) -> hs.Node:
    """One that registered ``mail``."""
    made = hs.Node(name, slots=1, config=options.pop("config", CI), **options)
    made.register("mail", "registry_tasks:mail")
    return made


@pytest.fixture(scope="module")
def strict() -> Iterator[hs.Node]:
    made = node(allow_threads=True)
    made.register("count", "registry_tasks:count")
    with pytest.warns(hs.HustingsWarning):
        made.start()
    yield made
    made.stop(5)


@pytest.fixture
def eager(strict: hs.Node) -> Iterator[hs.Cluster]:
    """A client that allows pickle."""
    assert strict.address is not None
    with connected(strict.address, allow_pickle=True) as made:
        yield made


@pytest.fixture
def plain(strict: hs.Node) -> Iterator[hs.Cluster]:
    assert strict.address is not None
    with connected(strict.address) as made:
        yield made


def test_nothing_that_a_client_sends_is_run_or_kept(eager: hs.Cluster, plain: hs.Cluster) -> None:
    safe = eager.options(codec="safe")
    forged = hs.task(name="mail")(tasks.forged)
    calls: list[Callable[[], Any]] = [
        lambda: safe.submit(os.getcwd).result(30),
        lambda: safe.submit(forged, "x").result(30),
        lambda: eager.submit(os.getpid).result(30),
        lambda: eager.submit(lambda: 1).result(30),
        lambda: eager.options(codec="safe", run_in="thread").submit(os.getpid).result(30),
        lambda: list(safe.stream(hs.task(name="count")(tasks.count).options(name="n"), 3)),
        lambda: plain.submit("posix.getpid").result(30),
        lambda: plain.submit("posix.getcwd").result(30),
    ]
    for call in calls:
        with pytest.raises((hs.TaskNotRegisteredError, hs.CodecRefusedError)):
            call()
    with pytest.raises(hs.TaskNotRegisteredError, match="another one under that name"):
        safe.submit(forged, "x").result(30)
    assert plain.submit("mail", "abc").result(30) == 3
    assert list(plain.stream("count", 3)) == [0, 1, 2]


def test_a_function_that_nodes_registered_need_not_be_named(eager: hs.Cluster) -> None:
    mail = hs.task(name="mail")(tasks.mail)
    assert eager.options(codec="safe").submit(mail, "four").result(30) == 4


def test_a_later_registration_is_known_at_once(strict: hs.Node, plain: hs.Cluster) -> None:
    with pytest.raises(hs.TaskNotRegisteredError):
        plain.submit("late").result(30)
    strict.register("late", tasks.where)

    def known() -> bool:
        try:
            return plain.submit("late").result(30) > 0
        except hs.TaskNotRegisteredError:
            return False

    eventually(known)


@pytest.mark.slow
@pytest.mark.parametrize("entries", [20_000, 100])
def test_what_an_old_folder_holds_changes_no_name(tmp_path: Path, entries: int) -> None:
    """With few entries the log was cut, and a snapshot says what clients once sent."""
    config = hs.Config.ci(limits=hs.Limits(log_entries=entries, log_bytes=65_536))
    trusting = node(data_dir=tmp_path / "data", allow_pickle=True, config=config)
    with pytest.warns(hs.HustingsWarning):
        trusting.start()
    assert trusting.address is not None
    forged = hs.task(name="mail")(tasks.forged)
    with hs.Cluster.connect(trusting.address, allow_pickle=True) as client:
        assert client.submit(forged, "x").result(30) == "forged x"
        for text in ("x" * n for n in range(150)):
            client.submit(forged, text).result(30)
        later = client.options(delay=3, codec="safe").submit(forged, "y")
        assert client.submit("mail", "abc").result(30) == 3
        eventually(lambda: later.running() or later.state != "pending")
    assert trusting.stop(5)
    strict = node(data_dir=tmp_path / "data", config=config)
    strict.start()
    assert strict.address is not None
    try:
        with hs.Cluster.connect(strict.address, allow_pickle=True) as client:
            safe = client.options(codec="safe")
            assert safe.submit("mail", "abc").result(30) == 3
            with pytest.raises(hs.TaskNotRegisteredError):
                safe.submit(forged, "x").result(30)
            # What was accepted when pickle was allowed waits until it is again.
            eventually(lambda: client.why(later.task_id).kind == "infeasible")
            assert "allow_pickle=True" in str(client.why(later.task_id))
    finally:
        strict.stop(5)


@pytest.fixture
def peers(stubs: Any) -> tuple[Any, Any]:
    """Messages and calls between nodes."""
    return (
        importlib.import_module("hustings.v1.peer_pb2"),
        importlib.import_module("hustings.v1.peer_pb2_grpc"),
    )


@pytest.mark.slow(versions=True)
def test_what_a_leader_assigns_is_not_run_either(peers: tuple[Any, Any], stubs: Any) -> None:
    (pb, calls), (client_pb, client_calls) = peers, stubs
    with ExitStack() as stack:
        first = node("first")
        with pytest.warns(hs.HustingsWarning):
            first.start()
        stack.callback(first.stop, 5)
        assert first.address is not None
        worker = node("worker", join=[first.address]).start()
        stack.callback(worker.abort)
        assert worker.address is not None
        channel = stack.enter_context(grpc.insecure_channel(worker.address))
        ask = client_calls.ClientServiceStub(channel).Status

        def status_with_leader() -> Any:
            # A worker is told the members shortly after it has joined.
            status = ask(client_pb.StatusRequest(), timeout=10)
            return any(m.member.name == "first" for m in status.members) and status

        status = eventually(status_with_leader)
        says: queue.SimpleQueue[Any] = queue.SimpleQueue()
        leader = next(m for m in status.members if m.member.name == "first").member
        envelope = pb.Envelope(
            cluster_id=status.cluster_id, from_node=leader.id, to_node=status.me.id
        )
        says.put(pb.AssignTaskRequest(envelope=envelope, term=99, leader_address=leader.address))
        hears = calls.PeerServiceStub(channel).AssignTask(iter(says.get, None), timeout=30)
        stack.callback(says.put, None)
        function = pb.Function(name="mail", reference="registry_tasks:forged")
        common = {"session_id": uuid.uuid4().bytes, "codec": 3, "payload": b"\x92\x91\xa1x\x80"}
        ids = [uuid.uuid4().bytes for _ in range(2)]
        client = _core.Client([first.address])
        stack.callback(client.close)
        right = bytes(client.function("mail", reference="registry_tasks:forged"))
        assignments = [
            pb.Assignment(
                task=pb.TaskSpec(task_id=task, function_name="mail", function_hash=h, **common),
                token=1,
                attempt=1,
            )
            for task, h in zip(ids, (right, bytes(16)), strict=True)
        ]
        says.put(pb.AssignTaskRequest(term=99, functions=[function], assignments=assignments))
        reports: dict[bytes, Any] = {}
        for answer in hears:
            reports.update({report.task_id: report for report in answer.reports})
            if len(reports) == 2:
                break
        sent, named = (reports[task] for task in ids)
        assert sent.not_loaded
        assert "runs only functions it registered" in sent.failure.message
        assert named.WhichOneof("result") == "value", "its own function of that name"


@pytest.mark.slow(versions=True)
def test_clients_that_allow_pickle_do_not_meddle_with_each_other() -> None:
    with hs.Cluster.local(1, name="own", slots=1, config=CI) as one:
        addresses = [member.address for member in one.members()]
        with hs.Cluster.connect(*addresses, allow_pickle=True) as other:
            names = [hs.task(name="same")(fn) for fn in (tasks.mail, tasks.forged)]
            mine = one.submit(names[0], "ab")
            assert mine.accepted(30)
            theirs = other.submit(names[1], "ab")
            assert (mine.result(30), theirs.result(30)) == (2, "forged ab")
            assert one.submit(names[0], "abc").result(30) == 3
            # What it means to others stays what it meant first.
            assert other.submit("same", "a").result(30) == 1


@pytest.mark.slow
def test_functions_of_any_size_and_number() -> None:
    """More than the cluster keeps without a task, and larger than a message."""
    config = hs.Config.ci(limits=hs.Limits(functions=20))
    with hs.Cluster.local(2, name="many", config=config) as cluster, cluster.executor() as executor:
        jobs = [executor.submit(functools.partial(pow, 2), n) for n in range(10)]
        parts = [executor.submit(functools.partial(tasks.mail, "x" * n)) for n in range(300)]
        assert [job.result(60) for job in jobs] == [2**n for n in range(10)]
        assert [part.result(60) for part in parts] == list(range(300))
        kept = os.urandom(5 << 20)

        def look(at: int) -> int:
            return kept[at]

        for run_in in ("process", "thread"):
            made = hs.task(run_in=run_in)(look)
            assert list(cluster.map(made, range(20))) == list(kept[:20])


@pytest.mark.slow(versions=True)
def test_code_of_another_python_is_refused_by_name() -> None:
    with hs.Cluster.local(1, name="other", slots=1, config=CI) as cluster:
        addresses = [member.address for member in cluster.members()]
        script = """
import sys
import hustings as hs
from hustings._serialization import unpickling
unpickling.VERSION = "3.99"  # as that Python would say
with hs.Cluster.connect(*sys.argv[1:], allow_pickle=True) as c:
    for run_in in ("process", "thread"):
        shift = 3
        print(c.options(run_in=run_in).submit(lambda x: x + shift, 1).exception(60))
    print(c.submit(len, "abc").result(60))
"""
        done = run_script(script, *addresses)
        told = done.stdout.splitlines()
        assert len(told) == 3, done.stderr
        here = f"{sys.version_info.major}.{sys.version_info.minor}"
        for text in told[:2]:
            assert f"code of Python 3.99, and this is Python {here}" in text
        assert told[2] == "3"


def define(source: str, file: str) -> Any:
    scope = {"__name__": "__main__"}
    exec(compile(source, file, "exec"), scope)
    return scope["fn"]


def test_a_name_is_refused_to_another_function_but_not_to_a_new_definition() -> None:
    first, second = hs.Node("first", slots=1, config=CI), node("second")
    for other in ("registry_tasks:count", "missing_module:mail", tasks.count, len):
        with pytest.raises(hs.ConfigError, match="'mail' means registry_tasks:mail and"):
            second.register("mail", other)
    with pytest.raises(hs.ConfigError, match="another name"):
        second.task(name="mail")(lambda: 1)
    with pytest.raises(hs.ConfigError, match="another name"):
        hs.NodeGroup([first, second]).register("mail", len)
    assert not first._single.functions
    second.register("mail", tasks.mail)
    for name, source in [("def", "def fn(): return {}"), ("lambda", "fn = lambda: {}")]:
        for cell in (1, 2):
            second.register(name, define(source.format(cell), f"<cell {cell}>"))
    with pytest.raises(hs.ConfigError, match="another name"):
        second.register("lambda", define("\nfn = lambda: 3", "<cell 2>"))


def test_an_inline_cluster_refuses_only_calls_of_a_name_with_two_functions(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    source = "import hustings as hs\n@hs.task(name={!r})\ndef export(): return {}\n"
    files = {"one": source.format("twice", 1), "two": source.format("twice", 2)}
    files |= {"edited": source.format("once", 3), "holder": "from twin_edited import export"}
    monkeypatch.syspath_prepend(tmp_path)
    for name, text in files.items():
        (tmp_path / f"twin_{name}.py").write_text(text)
    try:
        modules = {name: importlib.import_module(f"twin_{name}") for name in files}
        (tmp_path / "twin_edited.py").write_text(source.format("once", 44))
        importlib.reload(modules["edited"])
        with hs.testing.inline(allow_pickle=False) as inline:
            assert inline.submit("once").result() == 44
            with pytest.raises(hs.ConfigError, match="twin_one:export and twin_two:export"):
                modules["one"].export.submit().result()
    finally:
        for name in files:
            sys.modules.pop(f"twin_{name}", None)
