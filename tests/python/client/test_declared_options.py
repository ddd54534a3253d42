"""How the options of a call by name combine with those that its function declares."""

import contextlib
import functools
import pickle

import pytest

import hustings as hs
from hustings.options import TaskOptions


def fail():
    raise ConnectionError(hs.get_context().attempt)


@hs.task(name="declared.task", retries=2)
def failing_task():
    fail()


@hs.workflow(name="declared.workflow", retries=2)
def failing_workflow():
    hs.get_context().step(fail)


@pytest.fixture(scope="module")
def cluster():
    node = hs.Node("a", slots=1, tasks=[__name__])
    node.register("object", failing_task)
    node.register("reference", f"{__name__}:failing_task")
    node.register("copy", hs.task(retries=2)(lambda: fail()))
    node.task(name="decorated", retries=2)(fail)
    with hs.Node.start_all([node]) as nodes:
        yield nodes.cluster


@pytest.mark.slow
@pytest.mark.parametrize(
    "name", ["declared.task", "declared.workflow", "object", "reference", "copy", "decorated"]
)
@pytest.mark.parametrize(
    ("options", "attempts"), [({}, 3), ({"retries": 0}, 1), ({"retries": 1}, 2)]
)
def test_an_option_of_the_call_wins_and_otherwise_the_declared_one(
    cluster, name, options, attempts
):
    error = cluster.options(**options).submit(name).exception(60)
    assert error.args == (attempts,)


PASSWORD = "s3cr3t"


@hs.task(name="declared.secret", keep_arguments=False, retries=1)
def log_in(password):
    fail()


def test_an_inline_cluster_has_the_declared_options_too():
    with hs.testing.inline(tasks=[__name__]) as inline:
        failed = inline.submit("declared.secret", "s3cr3t")
        assert failed.exception().args == (2,)
        assert "s3cr3t" not in str(inline.describe(failed.task_id))


def test_stored_options_load_without_the_option_that_is_gone():
    stored = TaskOptions(retries=1)
    vars(stored)["own_options"] = True
    assert pickle.loads(pickle.dumps(stored)).to_json() == '{"retries": 1}'


@hs.workflow
def log_in_twice():
    with contextlib.suppress(ConnectionError):
        hs.get_context().step(log_in, PASSWORD)
    log_in.submit(PASSWORD).result()


def test_a_workflow_does_not_show_the_arguments_that_a_function_does_not_keep():
    with hs.testing.inline() as inline:
        (failed := log_in_twice.submit()).exception()
        shown = str(inline.describe(failed.task_id))
    assert (shown.count("(...)"), "s3cr3t" in shown) == (2, False), shown


def report():
    fail()


nightly = hs.task(name="declared.nightly", retries=2, every="1d")(report)


def test_a_task_under_another_name_than_its_function_has_its_options_and_schedule():
    with hs.testing.inline(tasks=[__name__]) as inline:
        assert [x.name for x in inline.schedules()] == ["declared.nightly"]
        assert inline.submit("declared.nightly").exception().args == (3,)


@pytest.mark.parametrize(("retries", "attempts"), [(0, 1), (1, 2)])
def test_a_step_has_its_declared_retries_also_behind_a_partial(retries, attempts):
    step = functools.partial(hs.task(retries=retries)(report))
    with hs.testing.inline():
        run = hs.workflow(retries=2)(lambda: hs.get_context().step(step))
        assert run.submit().exception().args == (attempts,)


def test_a_partial_of_a_task_has_its_options():
    with hs.testing.inline() as inline:
        assert inline.submit(functools.partial(log_in, PASSWORD)).exception().args == (2,)
