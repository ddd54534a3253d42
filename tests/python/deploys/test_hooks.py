"""`hs.around`, and a service that starts before its cluster."""

import contextlib
import contextvars

import pytest

import hustings as hs
from deployed_app import note
from harness import TASKS, running_node
from hustings._base import around
from processes import free_ports

session = contextvars.ContextVar("session")


@pytest.fixture(autouse=True)
def no_hooks(monkeypatch):
    monkeypatch.setattr(around, "registered", {})
    monkeypatch.setattr(around, "_managers", {})


def with_session(work):
    token = session.set(work.name.rpartition(".")[2])
    try:
        yield
    except BaseException as error:
        note(f"{work.kind}:{type(error).__name__}")
    else:
        note(work.kind)
    session.reset(token)


@contextlib.asynccontextmanager
async def in_coroutines(work):
    note(f"async-{work.kind}")
    yield


def read():
    assert hs.get_context().attempt > 1
    return session.get()


async def read_async():
    return read()


@hs.workflow(retries=1, backoff=0)
def plain():
    return hs.get_context().step(read), hs.get_context().sleep(0.3), session.get()


@hs.workflow(retries=1, backoff=0)
async def coroutine():
    return await hs.get_context().step(read_async), await hs.get_context().sleep(0.3), session.get()


@pytest.mark.slow
@pytest.mark.parametrize("make", [hs.testing.inline, lambda: hs.Cluster.local(1)])
@pytest.mark.parametrize(
    "task", [plain, coroutine, plain.options(run_in="thread"), coroutine.options(concurrency=2)]
)
def test_hooks_enclose_each_attempt_and_each_step_that_runs(app, make, task):
    for hook in (with_session, with_session, in_coroutines):
        hs.around(hook)
    is_async = task.__name__ == "coroutine"
    with make():
        assert task.submit().result(60) == ("read" + "_async" * is_async, None, task.__name__)
    words = app.ledger()
    assert [x for x in words if not x.startswith("async") and x != "attempt"] == [
        "step:AssertionError",
        "step",
    ]
    assert words.count("async-step") == 2 * is_async
    assert words.count("async-attempt") == words.count("attempt") * is_async
    assert words[-1] == "attempt"


def test_a_plain_step_is_told_that_an_async_hook_passes_it_over(app, caplog):
    async def mixed():
        hs.get_context().step(divmod, 1, 1)

    hs.around(in_coroutines)
    with hs.testing.inline() as cluster:
        cluster.submit(hs.workflow(mixed)).result()
    assert "in_coroutines cannot enclose the plain step divmod" in caplog.text


def test_a_check_runs_the_hooks_of_attempts(app):
    hs.around(with_session)
    with hs.testing.inline() as cluster:
        plain.submit()
        before = app.ledger()
        assert hs.testing.check(cluster, tasks=[__name__]).replayed == 1
    assert app.ledger() == [*before, "attempt"]


def test_the_error_of_a_hook_fails_its_work():
    @hs.around
    def commit(work):
        yield
        raise ConnectionError(f"attempt {hs.get_context().attempt}")

    with hs.testing.inline() as cluster:
        assert str(cluster.options(retries=1).submit(abs, 1).exception()) == "attempt 2"


@pytest.mark.slow
def test_a_connection_is_made_while_the_cluster_is_down(tmp_path):
    address = f"127.0.0.1:{free_ports(1)[0]}"
    with hs.Cluster.connect(address, wait=False) as cluster:
        futures = [cluster.submit("deployed_app.pack", bytes(x)) for x in (1, 300_000)]
        with running_node(tmp_path, address, "--tasks", "deployed_app", PYTHONPATH=str(TASKS)):
            assert [len(x.result(60)[1]) for x in futures] == [1, 300_000]
            with hs.testing.inline(), pytest.warns(hs.HustingsWarning, match="the real cluster"):
                hs.Cluster.connect(address).close()
