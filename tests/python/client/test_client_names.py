"""Which client a task belongs to, and how an operator selects tasks by client or by limit."""

import asyncio
import json
import os
import pickle
import re
import socket
import sys
import threading
import types
import uuid

import pytest

import client_tasks
import hustings as hs
import sample_tasks
from client_tasks import own_client
from clusters import connected, local_cluster
from harness import eventually
from hustings import cli
from hustings._client.naming import default_name
from hustings.options import TaskOptions, check_key

WAYS = ["by_child", "by_grandchild", "by_workflow", "by_thread", "by_chunks", "by_executor"]


@pytest.fixture(scope="module")
def cluster():
    with local_cluster(1, slots=2, tasks=["sample_tasks"], client="ours") as made:
        yield made


@pytest.fixture
def address(cluster):
    return cluster.nodes[0].address


@pytest.fixture
def run(address, capsys):
    def run(*words):
        code = cli.main([*words, "--connect", address])
        told = capsys.readouterr()
        return code, told.out + told.err

    return run


def ids_of(rows):
    return {row["task_id"] for row in rows}


@pytest.mark.parametrize(
    ("argv", "module", "host", "expected"),
    [
        (["/srv/sweep.py"], None, "lab3.example.org", "sweep.py@lab3"),
        (["-c"], None, "10.0.0.7", "python@10.0.0.7"),
        ([], None, "a", "python@a"),
        (["/srv/app/__main__.py"], "app.__main__", "a", "app@a"),
        (["/srv/app/"], "__main__", "a", "app@a"),
        (["\x1b[2J\n\udc80"], None, "\t", r"\x1b[2J\n\udc80@\t"),
        (["x" + "ä" * 300], None, "h" * 300, f"x{'ä' * 19}@{'h' * 40}"),
    ],
)
def test_the_default_name_shows_program_and_host(monkeypatch, argv, module, host, expected):
    main = types.SimpleNamespace(__file__="x", __spec__=types.SimpleNamespace(name=module))
    with monkeypatch.context() as patch:
        patch.setitem(sys.modules, "__main__", main)
        patch.setattr(sys, "argv", argv)
        patch.setattr(socket, "gethostname", lambda: host)
        name, second = default_name(), default_name()
    assert re.fullmatch(re.escape(expected) + "#[0-9a-f]{8}", name)
    assert check_key("client", name) != second


def test_a_notebook_is_called_so(monkeypatch):
    with monkeypatch.context() as patch:
        patch.setitem(sys.modules, "__main__", types.ModuleType("__main__"))
        patch.setitem(sys.modules, "ipykernel", types.ModuleType("ipykernel"))
        name = default_name()
    assert name.startswith("notebook@")


@pytest.mark.parametrize("name", ["", "a\nb", "ä" * 129, 7])
def test_a_bad_name_is_refused_before_anything_starts(cluster, name):
    for use in (
        hs.Cluster.local,
        hs.Cluster.attach,
        hs.testing.inline,
        own_client.options,
        cluster.executor,
        cluster.tasks,
        cluster.cancel_all,
        cluster.failed,
        cluster.retry,
        lambda client: hs.Cluster.connect(cluster.nodes[0].address, client=client),
    ):
        with pytest.raises((hs.ConfigError, TypeError), match=r"^client="):
            use(client=name)


def test_a_call_has_its_own_client_or_that_of_its_connection():
    with hs.testing.inline() as inline:
        assert own_client.submit().result() == inline.client_name
        assert "@" in inline.client_name
    with hs.testing.inline(client="a") as inline:
        assert own_client.submit().describe().client == "a"
        assert client_tasks.declared.submit().result() == "declared"
        assert list(inline.options(client="b").map(own_client, [1, 2], chunksize=2)) == ["b", "b"]
        assert inline.executor(client="c").submit(own_client).result() == "c"
        assert client_tasks.by_named_child.submit().result() == "other"


def test_schedules_are_one_client_unless_they_name_another():
    with hs.testing.inline(client="a") as inline:
        plain = inline.schedule(own_client, every="1h", name="plain")
        named = inline.schedule(own_client.options(client="b"), every="1h", name="named")
        assert [x.run_now().result() for x in (plain, named)] == ["schedules", "b"]


@pytest.mark.parametrize("way", WAYS)
@pytest.mark.slow
def test_children_have_the_client_of_their_root(cluster, way):
    assert cluster.options(client="root").submit(getattr(client_tasks, way)).result(60) == "root"


@pytest.mark.slow
def test_the_client_is_no_part_of_what_identifies_a_call():
    assert "client" not in vars(pickle.loads(pickle.dumps(TaskOptions())))
    with hs.testing.inline():
        for same in ({"cache": True}, {"task_id": "one"}):
            calls = [own_client.options(client=name, **same) for name in ("first", "second")]
            assert [call.submit().result() for call in calls] == ["first", "first"]


def test_a_replay_finds_its_child_under_another_client(monkeypatch):
    @hs.workflow
    def replayed():
        name = own_client.options(client=os.environ["TENANT"]).submit().result()
        hs.get_context().sleep(60)
        return name

    monkeypatch.setenv("TENANT", "first")
    with hs.testing.inline():
        future = replayed.submit()
        monkeypatch.setenv("TENANT", "second")
        assert future.result() == "first"


@pytest.mark.slow
@pytest.mark.filterwarnings("ignore:.*fork:DeprecationWarning")
@pytest.mark.parametrize("given", [None, "tenant"])
def test_a_forked_child_is_another_client_unless_the_connection_has_a_name(address, given):
    with connected(address, client=given) as ours:
        reader, writer = os.pipe()
        if (child := os.fork()) == 0:
            try:
                name, future = ours.client_name, ours.submit("sample_tasks.square", 2)
                future.result(60)
                os.write(writer, json.dumps([name, future.describe().client]).encode())
            finally:
                os._exit(0)
        os.close(writer)
        with open(reader) as answer:
            name, stored = json.load(answer)
        os.waitpid(child, 0)
        assert (name == stored, name == ours.client_name) == (True, given is not None)


def test_waiting_tasks_are_listed_and_cancelled_by_client_and_by_limit(cluster, address, run):
    limit = hs.Limit("tenant-flood", concurrent=1)
    with connected(address) as other:
        later = other.options(delay=3600)
        flood = {later.submit("sample_tasks.square", n).task_id for n in range(3)}
        limited = other.options(delay=3600, limit=limit).submit("sample_tasks.square", 1).task_id
        ours = cluster.options(delay=3600, limit=limit).submit("sample_tasks.square", 1).task_id
        other.flush()
        cluster.flush()
        name = other.client_name
        assert ids_of(cluster.tasks(client=name)) == {*flood, limited}
        assert ids_of(asyncio.run(cluster.tasks_async(limit_key=limit.key))) == {limited, ours}
        listed = run("tasks", "--client", name, "--limit-key", limit.key)[1].splitlines()
        assert (listed[1].split()[0], listed[1].split()[-1]) == (limited, name)
        assert listed[2:] == ["    limit tenant-flood"]
        assert cluster.cancel_all(client=name, limit_key=limit.key) == [limited]
        assert set(other.cancel_all(client=name)) == flood
    assert run("cancel", "--limit-key", limit.key) == (0, "1 cancelled\n")
    rows = cluster.tasks("cancelled", limit_key=limit.key)
    assert {row["client"]: row["limit_key"] for row in rows} == {name: limit.key, "ours": limit.key}
    assert re.search(r"client +ours\n +limit +tenant-flood", run("show", ours)[1])


def test_failed_tasks_are_listed_and_retried_by_client_and_by_limit(cluster, run):
    limit = hs.Limit("api", concurrent=1)
    first = sample_tasks.fail.options(client="a").submit(1)
    second = sample_tasks.fail.options(client="b", limit=limit).submit(2)
    assert not hs.wait([first, second], timeout=60).not_done
    (found,) = cluster.failed(limit_key="api")
    assert (found.task_id, found.client, found.limit_key) == (second.task_id, "b", "api")
    assert re.search(r"client +b\n +limit +api", run("failed", second.task_id)[1])
    assert cluster.retry(client="a", limit_key="api") == []
    (again,) = cluster.retry(client="a")
    assert (again.exception(60).code, again.describe().client) == (1, "a")
    retried = json.loads(run("retry", "--limit-key", "api", "--json")[1])
    assert ids_of(retried) == {second.task_id}


def test_the_status_shows_who_uses_the_slots(cluster, run, gate):
    cluster.wait_idle()
    wide = sample_tasks.pass_gate.options(client="<wide>", resources={"cpu": 2}).submit(gate.path)
    eventually(wide.running)
    unfit = {"labels": {"zone": "none"}}
    names = ["many"] * 3 + [f"one-{n:02}" for n in range(21)]
    waiting = [sample_tasks.square.options(client=name, **unfit).submit(1) for name in names]
    cluster.flush()
    first = (hs.ClientUsage("<wide>", 2, 0), hs.ClientUsage("many", 0, 3))
    eventually(lambda: cluster.snapshot().clients[:2] == first)
    status = json.loads(run("status", "--json")[1])
    assert (len(status["clients"]), status["client_count"]) == (20, 23)
    text = run("status")[1]
    assert re.search(r"client +slots in use +waiting\n<wide> +2 +0\nmany +0 +3\n", text)
    assert "\nand 3 more\n" in text
    assert all(future.cancel() for future in waiting)


@pytest.mark.slow
def test_a_closed_cluster_still_selects_its_tasks():
    with local_cluster(1, slots=1, name="closed") as closed:
        futures = [closed.options(client=name).submit(abs, -1) for name in "ab"]
    assert ids_of(closed.tasks(client="b")) == {futures[1].task_id}
    assert closed.tasks(limit_key="b") == []


@pytest.mark.slow
def test_only_the_calls_of_an_executor_are_in_order(cluster, address, stubs):
    import grpc

    messages, services = stubs
    executor = cluster.executor(delay=3600, client="executor")
    executor.submit(abs, -1)
    executor.submit("sample_tasks.square", 1)
    executor.map(abs, range(4), chunksize=2)
    cluster.options(delay=3600, client="plain").submit(abs, -1)
    cluster.flush()
    with grpc.insecure_channel(address) as channel:
        describe = services.ClientServiceStub(channel).Describe
        for name, expected in (("executor", [True] * 4), ("plain", [False])):
            ids = [uuid.UUID(row["task_id"]).bytes for row in cluster.tasks(client=name)]
            found = [describe(messages.DescribeRequest(task_id=x)).task.in_order for x in ids]
            cluster.cancel_all(client=name)
            assert found == expected


def test_a_new_call_of_an_executor_does_not_pass_one_that_is_being_sent(cluster, monkeypatch):
    executor = cluster.executor(max_workers=2, delay=3600)
    first, second, third = (executor.submit(abs, n) for n in range(3))
    is_sending, may_send, sent, send = threading.Event(), threading.Event(), [], executor._sends

    def send_slowly(future, *rest):
        if future is third:
            is_sending.set()
            may_send.wait(60)
        sent.append(future)
        return send(future, *rest)

    monkeypatch.setattr(executor, "_sends", send_slowly)
    leaving = threading.Thread(target=executor._leave, args=(first,))
    leaving.start()
    is_sending.wait(60)
    executor._leave(second)
    fourth = executor.submit(abs, 3)
    may_send.set()
    leaving.join()
    for future in (first, second, third, fourth):
        future.cancel()
    assert sent == [third, fourth]
