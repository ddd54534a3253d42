"""A node whose code is edited."""

import contextlib

import pytest

import hustings as hs
from harness import eventually, running_node
from odd_names import ODD
from processes import free_ports

CODE = "import hustings as hs\n@hs.task\ndef price(): return 1\n"


@contextlib.contextmanager
def node(folder, *options):
    (folder / "app.py").write_text(CODE)
    address = f"127.0.0.1:{free_ports(1)[0]}"
    with (
        running_node(
            folder, address, "--tasks", "app", "--slots", "1", "--data-dir", "data", *options
        ),
        hs.Cluster.connect(address) as cluster,
    ):
        assert cluster.submit("app.price").result(60) == 1
        yield cluster, (folder / "app.py").write_text, (folder / "node.log").read_text


@pytest.mark.slow
def test_reload_survives_a_syntax_error_and_follows_tasks_and_schedules(tmp_path):
    with node(tmp_path, "--reload") as (cluster, edit, log):
        edit("def (")
        eventually(lambda: "SyntaxError" in log(), 60)
        assert cluster.submit("app.price").result(60) == 1
        for every in ("1h", "2h"):
            before = [x.every for x in cluster.schedules()]
            edit(CODE.replace("1", "2") + f"@hs.task(every='{every}')\ndef new(): return 3")
            eventually(lambda old=before: [x.every for x in cluster.schedules()] != old, 60)
        assert [cluster.submit(x).result(60) for x in ("app.price", "app.new")] == [2, 3]
        edit(CODE)
        eventually(lambda: not cluster.schedules(), 60)
        assert cluster.submit("app.price").result(60) == 1


@pytest.mark.slow
@pytest.mark.parametrize("name", ["node_modules", ODD], ids=["ignored", "odd"])
def test_reload_takes_edits_among_names_that_are_not_utf8(tmp_path, name):
    (folder := tmp_path / name).mkdir()
    with node(folder, "--reload") as (cluster, edit, _):
        for price in (2, 3):
            (folder / f"{price}{ODD}").touch()
            edit(CODE.replace("1", str(price)))
            eventually(lambda new=price: cluster.submit("app.price").result(60) == new, 60)


@pytest.mark.slow
def test_without_it_an_outdated_runner_says_so_once(tmp_path):
    with node(tmp_path) as (cluster, edit, log):
        edit(CODE.replace("1", "22"))
        eventually(lambda: cluster.submit("app.price").result(60) and "app.py changed" in log())
        cluster.restart_runners()
        assert cluster.submit("app.price").result(60) == 22
    assert log().count("app.py changed") == 1


def test_an_import_that_hangs_has_a_stack(tmp_path):
    with node(tmp_path) as (cluster, edit, _):
        edit("import os, time\nwhile not os.path.exists('go'): time.sleep(0.01)\n" + CODE)
        cluster.restart_runners()
        future = cluster.submit("app.price")
        eventually(lambda: 'app.py", line 2' in str(future.stack()), 60)
        (tmp_path / "go").touch()
        assert future.result(60) == 1
