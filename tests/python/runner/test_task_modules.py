"""``--tasks MODULE``: an application is set up before its tasks are imported, also in runners."""

from __future__ import annotations

from pathlib import Path

import pytest

from harness import run_script


@pytest.fixture
def app(tmp_path: Path) -> Path:
    """An application as Django's are: its tasks cannot be imported before it is set up."""
    (tmp_path / "state.py").write_text("ready = False\n")
    (tmp_path / "shop").mkdir()
    (tmp_path / "shop" / "__init__.py").write_text("")
    (tmp_path / "shop" / "tasks.py").write_text(
        "import state, hustings as hs\n"
        "if not state.ready: raise RuntimeError('application is not set up')\n"
        "@hs.task(name='orders')\n"
        "def orders(n): return n + 1\n"
    )
    (tmp_path / "worker.py").write_text("import state; state.ready = True\nimport shop.tasks\n")
    (tmp_path / "finder.py").write_text(
        "import importlib, state; state.ready = True\nimportlib.import_module('shop.tasks')\n"
    )
    (tmp_path / "late.py").write_text(
        "import os, state\n"
        "if 'HUSTINGS_NODE_PID' in os.environ and not os.path.exists(__file__ + '.up'):\n"
        "    raise OSError('no database')\n"
        "state.ready = True\nfrom shop.tasks import orders\n"
    )
    return tmp_path


SCRIPT = """
import sys; sys.path.insert(0, sys.argv[1])
import hustings as hs
if __name__ == "__main__":
    with hs.Cluster.local(1, tasks=[sys.argv[2]], isolated=sys.argv[3] == "isolated") as c:
        import worker, shop.tasks
        print(c.submit("orders", 1).result(60), c.submit(shop.tasks.orders, 2).result(60))
        print(c.submit(lambda: shop.tasks.orders(3)).result(60))
"""


@pytest.mark.slow
@pytest.mark.parametrize(
    ("module", "where"), [("worker", "isolated"), ("worker", "here"), ("finder", "isolated")]
)
def test_runners_set_an_application_up_first(app: Path, module: str, where: str) -> None:
    done = run_script(SCRIPT, str(app), module, where)
    assert done.stdout.split() == ["2", "3", "4"], done.stderr


@pytest.mark.slow
def test_a_set_up_that_fails_costs_no_task_and_is_tried_again(app: Path) -> None:
    done = run_script(
        """
import pathlib, sys, time, warnings; sys.path.insert(0, sys.argv[1])
import hustings as hs
if __name__ == "__main__":
    node = hs.Node("n", tasks=["late"], slots=1, config=hs.Config.ci())
    warnings.simplefilter("ignore")
    node.start()
    with hs.Cluster.connect(node.address) as c:
        job = c.submit("orders", 1)
        while "no database" not in (why := str(c.why(job))): time.sleep(0.02)
        pathlib.Path(sys.argv[1], "late.py.up").touch()
        print(why)
        print(job.result(60))
    node.stop(5)
""",
        str(app),
    )
    assert done.stdout.splitlines()[-1:] == ["2"], done.stderr
    error = f"builtins.OSError: no database ({app}/late.py, line 3, in <module>)"
    assert f"1 could not load its function; n: {error}, tried" in done.stdout
    assert "could not be loaded" in done.stderr


def test_two_functions_of_one_name_are_refused(app: Path) -> None:
    (app / "post.py").write_text("import hustings as hs\n@hs.task(name='orders')\ndef f(): ...\n")
    (app / "later.py").write_text("from post import f\nlater = f.options(delay=5)\n")
    done = run_script(
        """
import sys; sys.path.insert(0, sys.argv[1])
from hustings._client.registry import import_tasks
print(list(import_tasks(["post", "later"])))
import_tasks(["worker", "post"])
""",
        str(app),
    )
    assert done.stdout == "['orders']\n", done.stderr
    assert "'orders' means shop.tasks:orders and post:f" in done.stderr


@pytest.mark.slow
@pytest.mark.parametrize(
    ("text", "words"),
    [
        ("import math", "no @hustings.task"),
        ("import nowhere", "No module named 'nowhere'"),
        ("\n1 / 0", "ZeroDivisionError: division by zero"),
    ],
)
def test_a_module_that_will_not_do_is_refused_at_the_start(
    tmp_path: Path, text: str, words: str
) -> None:
    (tmp_path / "bad.py").write_text(text)
    done = run_script(
        "import sys; sys.path.insert(0, sys.argv[1])\nimport hustings as hs\n"
        "try: hs.Node('n', tasks='bad')\nexcept hs.ConfigError as error: print(error)",
        str(tmp_path),
    )
    assert done.stdout.startswith("--tasks bad: "), done.stderr
    assert words in done.stdout
