"""Scripts as users write them, started in every way: their names are real in their tasks."""

from __future__ import annotations

import os
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

import hustings as hs
from clusters import local_cluster, steady_config
from harness import SUPPORT, TASKS

SCRIPTS = SUPPORT / "scripts"


@pytest.fixture(scope="module")
def address() -> Iterator[str]:
    """Two nodes in processes of their own, whose runners all scripts share."""
    labels = [{"only": "n1"}, None]
    config = steady_config()
    with local_cluster(2, name="scripts", isolated=True, labels=labels, config=config) as made:
        yield str(made.nodes[0].address)


def start(command: list[str], text: str | None = None) -> str:
    done = subprocess.run(
        [sys.executable, "-W", "error", *command],
        input=text,
        capture_output=True,
        text=True,
        timeout=110,
        cwd=SUPPORT,
    )
    return done.stdout + done.stderr


@pytest.mark.slow
@pytest.mark.parametrize("way", ["file", "module", "text", "stdin"])
@pytest.mark.parametrize("name", ["names", "changes", "kinds", "alterations"])
def test_names_of_a_script_are_real_in_its_tasks(name: str, way: str, address: str) -> None:
    path = SCRIPTS / f"{name}.py"
    unguarded = path.read_text().replace('if __name__ == "__main__":', "if True:")
    if way == "file":
        said = start([str(path), address, "import"])
    elif way == "module":
        said = start(["-m", f"scripts.{name}", address, "import"])
    elif way == "text":
        said = start(["-c", unguarded, address])
    else:
        said = start(["-", address], unguarded)
    assert said == "fine\n"


CELLS = '''
import sys
from IPython.core.interactiveshell import InteractiveShell

shell = InteractiveShell.instance()
for cell in (
    """import hustings as hs
c = hs.Cluster.connect({address!r}, allow_pickle=True)
rate, table = 1, [1] * 10_000
def helper(x): return x * rate
@hs.task
def price(x): return helper(x) + table[0]
class Row: value = 7
def make(): return Row()
assert price.submit(10).result(60) == 11""",
    "rate = 2; assert price.submit(10).result(60) == 21",
    "def helper(x): return x * rate * 10",
    "assert price.submit(10).result(60) == 201",
    "table[0] = 5",
    "assert price.submit(10).result(60) == 205, 'changed in place, in another cell'",
    "class Row: value = 8",
    "row = c.submit(make).result(60); assert type(row) is Row and row.value == 8",
    "c.close(); print('fine')",
):
    shell.run_cell(cell, store_history=True).raise_error()
'''


@pytest.mark.slow
def test_a_notebook_sees_what_its_cells_changed(address: str) -> None:
    said = start(["-W", "ignore", "-c", CELLS.replace("{address!r}", repr(address))])
    assert said.endswith("fine\n"), said


AUTORELOADED = """
import os, pathlib, sys
from IPython.core.interactiveshell import InteractiveShell

shell = InteractiveShell.instance()
path = pathlib.Path(sys.argv[1])
for cell in (
    "%load_ext autoreload",
    "%autoreload 2",
    "import hustings as hs; c = hs.Cluster.local(1, config=hs.Config.ci())",
    "import patched_module; assert c.submit(patched_module.add, 1).result(60) == 2",
    "path.write_text('def add(x): return x + 1000'); os.utime(path, (2e9, 2e9))",
    "assert patched_module.add(1) == 1001",
    "assert c.submit(patched_module.add, 1).result(60) == 1001",
    "c.close(); print('fine')",
):
    shell.user_ns.update(path=path, os=os)
    shell.run_cell(cell, store_history=True).raise_error()
"""


@pytest.mark.slow
def test_a_module_that_autoreload_patches_counts(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    path = tmp_path / "patched_module.py"
    path.write_text("def add(x): return x + 1")
    monkeypatch.setenv("PYTHONPATH", f"{tmp_path}{os.pathsep}{os.environ.get('PYTHONPATH', '')}")
    said = start(["-B", "-W", "ignore", "-c", AUTORELOADED, str(path)])
    assert said.endswith("fine\n"), said


RELOADED = """
import importlib, pathlib, sys
import hustings as hs, shop

def total(x): return shop.price(x) + 1

if __name__ == "__main__":
    old, text = shop.price, pathlib.Path(shop.__file__).read_text()
    with hs.Cluster.connect(sys.argv[1], allow_pickle=True) as c:
        assert (c.submit(total, 3).result(60), c.submit(shop.price, 3).result(60)) == (4, 3)
        pathlib.Path(shop.__file__).write_text(text.replace("RATE = 1", "RATE = 50"))
        importlib.reload(shop)
        assert (c.submit(total, 3).result(60), c.submit(shop.price, 3).result(60)) == (151, 150)
        item = c.submit(shop.Item, 3).result(60)
        assert type(item) is shop.Item
        assert c.submit(old, 3).result(60) == old(3)
    print("fine")
"""


def test_a_reloaded_module_counts(tmp_path: Path) -> None:
    (tmp_path / "shop.py").write_text(
        "RATE = 1\n"
        "def price(x): return x * RATE\n"
        "class Item:\n"
        "    def __init__(self, n): self.n = n\n"
    )
    script = tmp_path / "script.py"
    script.write_text(RELOADED)
    # Its nodes find the module as the script does.
    nodes = (
        "import sys, subprocess, hustings as hs\n"
        "with hs.Cluster.local(1, isolated=True, config=hs.Config.ci()) as c:\n"
        "    command = [sys.executable, '-B', sys.argv[1], str(c.nodes[0].address)]\n"
        "    sys.exit(subprocess.run(command).returncode)\n"
    )
    starter = tmp_path / "starter.py"
    starter.write_text(nodes)
    assert start(["-B", str(starter), str(script)]) == "fine\n"


DEPENDENT = """
import importlib, pathlib, sys
import hustings as hs

rates = pathlib.Path(sys.argv[1], "reload_rates.py")
rates.write_text("RATE = 1")
pathlib.Path(sys.argv[1], "reload_shop.py").write_text(
    "from reload_rates import RATE\\ndef price(): return RATE"
)

if __name__ == "__main__":
    import reload_rates, reload_shop
    with hs.Cluster.local(1, config=hs.Config.ci()) as c:
        for rate in (1, 20, 300):
            rates.write_text(f"RATE = {rate}")
            importlib.reload(reload_rates)
            importlib.reload(reload_shop)
            assert c.submit(reload_shop.price).result(60) == rate
    print("fine")
"""


def test_a_module_that_is_reloaded_for_another_one_counts(tmp_path: Path) -> None:
    script = tmp_path / "script.py"
    script.write_text(DEPENDENT)
    assert start(["-B", str(script), str(tmp_path)]) == "fine\n"


SHARED = """
import dataclasses, sys
import hustings as hs

MINE = sys.argv[2]

@dataclasses.dataclass
class Row:
    n: int
    {more}

    def owner(self): return MINE

state = None

def work(row):
    global state
    state = state or MINE
    assert (type(row), row.owner(), state) == (Row, MINE, MINE)
    return Row(row.n + {k})

def main():
    with hs.Cluster.connect(sys.argv[1], allow_pickle=True) as c:
        for way in ("process", "thread"):
            rows = list(c.options(run_in=way).map(work, [Row(i) for i in range(50)]))
            assert rows == [Row(i + {k}) for i in range(50)]
    print("fine")

{start}: main()
"""


@pytest.mark.slow
def test_scripts_with_the_same_names_share_a_cluster(address: str, tmp_path: Path) -> None:
    running = []
    for k, more in enumerate(("", "unit: str = 'm'")):
        for guard in ("if __name__ == '__main__'", "if True"):
            script = tmp_path / f"script{len(running)}.py"
            script.write_text(SHARED.format(k=k, more=more, start=guard))
            for name in ("a", "b"):
                command = [sys.executable, str(script), address, name]
                pipe = subprocess.PIPE
                running.append(subprocess.Popen(command, stdout=pipe, stderr=pipe, text=True))
    said = [process.communicate(timeout=110) for process in running]
    assert said == [("fine\n", "")] * 8


STATIC = """
import enum, sys
import hustings as hs

class Light(enum.Enum):
    RED, GREEN = "stop", "go"

    @staticmethod
    def first():
        return Light.RED

NEXT = {Light.RED: Light.GREEN}
rounds = 0

def step():
    return rounds, NEXT[Light.first()].name

if __name__ == "__main__":
    with hs.Cluster.connect(sys.argv[1], allow_pickle=True) as c:
        for rounds in range(2):
            print(*c.options(labels={"only": "n1"}).submit(step).result(60))
"""


@pytest.mark.slow(versions=True)
def test_a_class_with_a_static_method_stays_when_another_global_changes(
    address: str, tmp_path: Path
) -> None:
    script = tmp_path / "script.py"
    script.write_text(STATIC)
    assert start([str(script), address]) == "0 GREEN\n1 GREEN\n"


def test_a_script_that_cannot_be_imported_is_not_started_again(address: str) -> None:
    path = SCRIPTS / "starts_at_once.py"
    assert start([str(path), address]) == "once\n8\n"


SET_UP = """
import decimal, sys
import hustings as hs, sample_tasks

decimal.getcontext().prec = 7
if __name__ == "__main__":
    with hs.Cluster.local(1, config=hs.Config.ci()) as c:
        print(c.submit(sample_tasks.third).result(60))
"""


@pytest.mark.slow(versions=True)
def test_what_a_script_sets_up_holds_for_functions_of_modules(tmp_path: Path) -> None:
    script = tmp_path / "script.py"
    script.write_text(SET_UP)
    folders = filter(None, (str(TASKS), os.environ.get("PYTHONPATH")))
    environment = {**os.environ, "PYTHONPATH": os.pathsep.join(folders)}
    done = subprocess.run(
        [sys.executable, str(script)], capture_output=True, text=True, timeout=110, env=environment
    )
    assert done.stdout == "0.3333333\n", done.stderr


SLOW = """
import time
import hustings as hs

time.sleep(2)

def double(x): return 2 * x

if __name__ == "__main__":
    with hs.Cluster.local(1, config=hs.Config.ci()) as c:
        for way in ("process", "thread"):
            print(c.options(timeout=0.5, run_in=way).submit(double, 4).result(60))
"""


@pytest.mark.slow
def test_a_script_that_is_slow_to_import_costs_no_task_its_time(tmp_path: Path) -> None:
    script = tmp_path / "script.py"
    script.write_text(SLOW)
    assert start([str(script)]) == "8\n8\n"


@pytest.mark.slow
@pytest.mark.parametrize("imported", ["1", "0"])
def test_a_size_changes_no_answer(imported, address, monkeypatch):
    monkeypatch.setenv("HUSTINGS_IMPORT_SCRIPT", imported)
    assert start([str(SCRIPTS / "sizes.py"), address]) == "fine\n"


LOGGED = """
import sys
import hustings as hs

log = open(sys.argv[2], "w")

def double(x): return 2 * x

if __name__ == "__main__":
    print("begun", file=log, flush=True)
    with hs.Cluster.connect(sys.argv[1], allow_pickle=True) as c:
        print(c.submit(double, 2).result(60), file=log)
    log.close()
"""


def test_an_import_that_erases_a_log_causes_a_warning(address, tmp_path):
    script = tmp_path / "script.py"
    script.write_text(LOGGED)
    said = start([str(script), address, str(tmp_path / "log")])
    assert f"HustingsWarning: {script}:5: `open(sys.argv[2], 'w')` runs again" in said


def test_a_script_that_is_not_imported_keeps_its_log(address, tmp_path, monkeypatch):
    script, log = tmp_path / "script.py", tmp_path / "log"
    script.write_text(LOGGED)
    monkeypatch.setenv("HUSTINGS_IMPORT_SCRIPT", "0")
    assert start([str(script), address, str(log)]) == ""
    assert log.read_text() == "begun\n4\n"


PUT = """
import sys
import hustings as hs

class Row:
    def size(self): return len(self.text)

with hs.Cluster.connect(sys.argv[1], allow_pickle=True) as c:
    row = Row()
    row.text = "x" * 2_000_000
    print(c.submit(lambda row: row.size(), c.put(row)).result(60))
"""


def test_a_large_value_that_was_put_brings_its_class(address):
    assert start(["-c", PUT, address]) == "2000000\n"


TYPED = """
import dataclasses, sys, typing
import hustings as hs

type Number = int | float
type Tree[T] = T | list[Tree[T]]
Id = typing.NewType("Id", int)

def traced[**P, R](fn: typing.Callable[P, R]) -> typing.Callable[P, R]:
    def wrapper(*args: P.args, **kwargs: P.kwargs) -> R: return fn(*args, **kwargs)
    return wrapper

@dataclasses.dataclass
class Box[T]:
    item: T
    more: LATE = None
    def get(self) -> LATE: return self.item

@traced
def describe[T: LATE](box: Box[T], n: Number, tree: Tree[T], late: LATE = None) -> Id:
    names = [(x.name, x.default is dataclasses.MISSING) for x in dataclasses.fields(box)]
    return box.get(), names, str(Number.__value__), str(Tree.__value__), Id(n), Box(n)

with hs.Cluster.connect(sys.argv[1], allow_pickle=True) as c:
    arguments = Box(1), 2, []
    assert c.submit(describe, *arguments).result(60) == describe(*arguments)
print("fine")
"""


@pytest.mark.skipif(sys.version_info < (3, 12), reason="Python version: the syntax needs 3.12")
def test_aliases_generics_and_lazy_annotations_travel_by_value(address):
    text = TYPED.replace("LATE", "Undefined" if sys.version_info >= (3, 14) else "int")
    assert start(["-c", text, address]) == "fine\n"


REBOUND = """
import sqlite3, sys
import hustings as hs

database = sqlite3.connect(":memory:")

def changes(): return database.total_changes

if __name__ == "__main__":
    database = sqlite3.connect(":memory:")
    with hs.Cluster.connect(sys.argv[1], allow_pickle=True) as c:
        c.submit(changes)
"""


def test_a_global_that_is_bound_again_and_cannot_travel_causes_a_warning(address, tmp_path):
    script = tmp_path / "script.py"
    script.write_text(REBOUND)
    assert "HustingsWarning: the global 'database' cannot be" in start([str(script), address])


PARENT_AND_CHILD = """
import sys
import hustings as hs
def child(): return {}
def parent(_): return hs.current_cluster().submit(child).result()
if __name__ == "__main__":
    with hs.Cluster.connect(sys.argv[1], allow_pickle=True) as c:
        print(set(c.map(parent, range(4))))
"""


@pytest.mark.slow
def test_a_child_has_the_edited_code_in_a_runner_that_ran_the_old_one(tmp_path):
    script = tmp_path / "script.py"
    with hs.Cluster.local(1, slots=1, config=hs.Config.ci()) as cluster:
        for value in (1, 2, 1):
            script.write_text(PARENT_AND_CHILD.format(value))
            assert start([str(script), cluster.nodes[0].address]) == f"{ {value} }\n"
