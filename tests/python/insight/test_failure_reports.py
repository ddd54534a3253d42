"""Failures reach logs, Sentry and `status`, and say where they were."""

import asyncio
import json
import linecache
import logging
import subprocess
import sys
import traceback
import uuid

import pytest

import hustings as hs
import stuck_tasks
from clusters import connected
from harness import eventually, run_command
from processes import Group, Spec


@pytest.mark.slow
def test_sentry_and_the_log_of_its_node_get_the_last_failure_once(tmp_path):
    events = tmp_path / "events"
    spec = Spec(tmp_path, 1, 1, ["sentry_app"], environment={"SENTRY_EVENTS": str(events)})
    with Group(spec) as group, connected(*group.places) as cluster:
        leader, worker = group
        cluster.drain(leader.name)
        failing = cluster.options(retries=1, backoff=0.01)
        hs.wait([failing.submit(stuck_tasks.divide, 0) for _ in range(20)], 60)
        assert cluster.submit(stuck_tasks.divide, 1).result(60) == 1
        eventually(lambda: events.exists() and events.read_text().endswith("\n"))
        (event,) = map(json.loads, events.read_text().splitlines())
        cluster.submit("sentry_app.log_error").result(60)
        worker.terminate()
        worker.wait()
    logged = map(json.loads, events.read_text().splitlines())
    assert [x["logger"] for x in logged if "no stock" in x["logentry"]["message"]] == ["shop"]
    (error,) = event["exception"]["values"]
    assert (event["level"], error["type"], event["extra"]["attempt"]) == (
        "error",
        "ZeroDivisionError",
        2,
    )
    assert error["stacktrace"]["frames"][-1]["context_line"].strip() == "return 1 / x"
    assert "return 1 / x" in worker.log.read_text()
    assert "(19 more like it" in worker.log.read_text()
    assert "ZeroDivisionError" not in leader.log.read_text()


@pytest.mark.parametrize("isolated", [False, True])
def test_the_handlers_of_a_script_get_the_exception(caplog, isolated):
    with hs.Cluster.local(1, isolated=isolated) as cluster:
        task_id = cluster.submit(hs.task(name=str(uuid.uuid4()))(lambda: {}["rate"])).task_id
        (record,) = eventually(
            lambda: [x for x in caplog.records if vars(x).get("task_id") == task_id]
        )
    assert (record.levelname, repr(record.exc_info[1])) == ("ERROR", "KeyError('rate')")


@pytest.mark.slow(versions=True)
def test_a_script_without_logging_prints_no_failure():
    code = "import hustings as hs\nwith hs.Cluster.local(1) as c: c.submit(int, 'x').exception()"
    done = subprocess.run([sys.executable, "-c", code], capture_output=True, timeout=60)
    assert (done.returncode, done.stdout, done.stderr) == (0, b"", b"")


@pytest.mark.slow(versions=True)
def test_a_refusal_is_logged_when_its_future_is_dropped_unread(plain, caplog):
    held = plain.submit("still.held")
    assert plain.submit("was.read").exception(60)
    plain.submit("dropped.early")
    eventually(lambda: "dropped.early" in caplog.text)
    assert "still.held" not in caplog.text
    del held
    eventually(lambda: "still.held" in caplog.text)
    assert "was.read" not in caplog.text
    with pytest.raises(hs.UnacceptedError):
        plain.flush()


@pytest.mark.slow(versions=True)
def test_tasks_log_by_the_levels_of_the_application(caplog):
    def log():
        for name in ("verbose", "other", "quiet"):
            logging.getLogger(name).debug("d")
            logging.getLogger(name).info("i")

    caplog.set_level("WARNING", "quiet")
    caplog.set_level("DEBUG", "verbose")
    with hs.Cluster.local(1) as cluster:
        (future := cluster.submit(log)).result(60)
        eventually(lambda: "verbose: d" in caplog.text)
    assert future.output() == "DEBUG verbose: d\nINFO verbose: i\nINFO other: i\n"


@pytest.mark.slow(versions=True)
def test_the_traceback_of_a_cell_has_its_source(nodes, monkeypatch):
    source, names = "def ratio(a, b):\n    return a / b\n", {}
    monkeypatch.setitem(linecache.cache, "<cell-1>", (0, None, source.splitlines(True), "<cell-1>"))
    exec(compile(source, "<cell-1>", "exec"), names)
    future = nodes.submit(names["ratio"], 1, 0)
    assert "return a / b" in str(future.exception(60).__cause__)
    assert "return a / b" in future.describe().traceback


@pytest.mark.parametrize("code", ["import os; os.environ['NONE']", "import absent", "def ("])
def test_a_failed_import_names_the_line_of_the_user(tmp_path, monkeypatch, code):
    (tmp_path / "shop_app.py").write_text("import shop_settings")
    (tmp_path / "shop_settings.py").write_text(f"\n{code}")
    monkeypatch.syspath_prepend(tmp_path)
    with pytest.raises(hs.ConfigError, match=r"/shop_settings.py, line 2\)"):
        hs.Node(tasks=["shop_app"])


@pytest.mark.slow
def test_status_begins_with_a_broken_deploy(tmp_path):
    (tmp_path / "app.py").write_text("import hustings as hs\n@hs.task\ndef run(): pass")
    with (
        Group(Spec(tmp_path, 1, tasks=["app"], cwd=tmp_path)) as group,
        hs.Cluster.connect(group["n1"].place) as cluster,
    ):
        (tmp_path / "app.py").write_text("import absent")
        cluster.restart_runners()
        future = cluster.submit("app.run")
        eventually(lambda: future.why().kind == "no_node")
        text = eventually(
            lambda: (
                (x := run_command("status", "--connect", group["n1"].place).stdout).startswith(
                    "problem"
                )
                and x
            )
        )
    first = " ".join(text.partition("leader")[0].split())
    assert first.startswith("problem n1 cannot load app.run: ")
    assert f"{tmp_path}/app.py, line 1" in first


@pytest.mark.slow(versions=True)
def test_the_logged_exception_has_the_frames_of_its_step_and_its_cause(nodes, caplog):
    def tax():
        try:
            return {}["VAT"]
        except KeyError as error:
            raise ValueError("no rate") from error

    def order():
        hs.get_context().step(tax)

    task_id = nodes.submit(hs.workflow(order)).task_id
    records = eventually(lambda: [x for x in caplog.records if vars(x).get("task_id") == task_id])
    _, error, trace = records[0].exc_info
    assert [x.name for x in traceback.extract_tb(trace)] == ["order", "tax"]
    assert repr(error.__cause__) == "KeyError('VAT')"


@pytest.mark.slow(versions=True)
def test_a_task_that_is_still_retried_names_its_error(nodes, command):
    future = nodes.options(retries=1, backoff=600).submit(stuck_tasks.divide, 0)
    error = eventually(lambda: future.why().facts.get("last_error"))
    assert error.startswith(f"ZeroDivisionError: division by zero ({stuck_tasks.__file__}, line ")
    assert error in str(future.describe())
    expected = {"kind": "retrying", "text": f"Retrying 1 task of stuck_tasks.divide after {error}"}
    eventually(lambda: expected in json.loads(command("status", "--json").stdout)["problems"])
    future.cancel()


@pytest.mark.skipif(
    sys.version_info < (3, 11), reason="Python version: asyncio.TaskGroup needs 3.11"
)
def test_a_group_of_exceptions_names_its_member(nodes, caplog):
    async def fetch():
        raise ConnectionError("refused\ntwice")

    async def fetch_all():
        async with asyncio.TaskGroup() as group:
            group.create_task(fetch())

    task_id = nodes.submit(fetch_all).task_id
    records = eventually(lambda: [x for x in caplog.records if vars(x).get("task_id") == task_id])
    assert repr(records[0].exc_info[1].__cause__) == "ConnectionError('refused')"
    assert nodes.describe(task_id).error.endswith("(1 sub-exception): ConnectionError: refused")


@pytest.mark.slow(versions=True)
def test_the_lines_of_tasks_can_be_left_out():
    code = (
        "import logging, hustings as hs\nlogging.getLogger('hustings.task').propagate = False\n"
        "with hs.Cluster.local(1) as c: c.submit(print, 'x').result()"
    )
    assert subprocess.check_output([sys.executable, "-c", code], timeout=60) == b""
