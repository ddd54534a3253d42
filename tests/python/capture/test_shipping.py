"""A script's modules and data files reach nodes that lack them, or have other versions."""

from __future__ import annotations

import io
import json
import os
import subprocess
import sys
import textwrap
import zipfile
from pathlib import Path

import pytest

import hustings as hs
from harness import eventually, running_node
from hustings._launch.node_options import free_ports
from hustings._serialization.shipping import bundle

ON_THE_NODE = {
    "helper.py": "VERSION = 'node'\ndef version():\n    return VERSION\n",
    "app.py": """
        import hustings as hs, helper
        @hs.task
        def registered(_=None):
            return helper.version()
        """,
    "shop/__init__.py": "",
    "shop/template.txt": "of the node",
    "site/fruit/__init__.py": "",
    "site/fresh_fruit-1.0.dist-info/top_level.txt": "fruit",
}
PRELUDE = """
import os, sys, warnings
import hustings as hs
def connect(**options):
    return hs.Cluster.connect(sys.argv[1], allow_pickle=True, **options)
"""


def write(folder: Path, files: dict[str, str]) -> None:
    for name, text in files.items():
        (folder / name).parent.mkdir(parents=True, exist_ok=True)
        (folder / name).write_text(textwrap.dedent(text))


def helper(version: str) -> dict[str, str]:
    return {"helper.py": ON_THE_NODE["helper.py"].replace("node", version)}


@pytest.fixture(scope="module")
def address(tmp_path_factory):
    folder, address = tmp_path_factory.mktemp("node"), f"127.0.0.1:{free_ports(1)[0]}"
    write(folder, ON_THE_NODE)
    options = (
        "--name",
        "n1",
        "--slots",
        "1",
        "--allow-pickle",
        "--allow-threads",
        "--tasks",
        "app",
    )
    with running_node(
        folder,
        address,
        *options,
        TMPDIR=str(folder),
        PYTHONPATH=str(folder / "site"),
        HUSTINGS_STATE_DIR=str(folder / "state"),
    ):
        yield address
    assert not list(folder.glob("hustings-code-*/*")), "a node that stops leaves no copies"


def run(folder: Path, address: str, script: str) -> str:
    write(folder, {"script.py": PRELUDE + textwrap.dedent(script)})
    command = [sys.executable, "-W", "error", "script.py", address]
    done = subprocess.run(command, cwd=folder, capture_output=True, text=True, timeout=90)
    assert done.returncode == 0, done.stderr
    return done.stdout.strip()


@pytest.mark.slow
def test_tasks_use_the_scripts_modules_and_registered_tasks_those_of_the_node(address, tmp_path):
    write(
        tmp_path,
        helper("script")
        | {
            "app.py": ON_THE_NODE["app.py"],
            "shop/__init__.py": """
            from importlib import resources
            def read():
                from . import later
                from spread.out import deep
                template = resources.files(__name__) / "template.txt"
                return template.read_text(), later.X, deep.X
            """,
            "shop/later.py": "X = 1",
            "spread/out/deep.py": "X = 2",
            "secret.py": "",
        },
    )
    run(
        tmp_path,
        address,
        """
        import importlib, importlib.util, app, helper, shop
        def parent():
            return hs.current_cluster().submit(helper.version).result()
        def items():
            yield helper.version()
        with connect(ship_code=False) as c:
            assert c.submit(helper.version).result() == "node"
        with connect() as c:
            assert c.submit(helper.version).result() == "script"
            assert c.options(codec="json").submit(helper.version).result() == "script"
            assert c.submit(parent).result() == "script"
            assert list(c.stream(items)) == ["script"]
            assert c.submit(lambda _: helper.version(), bytes(3 << 20)).result() == "script"
            assert c.submit(shop.read).result() == ("of the node", 1, 2)
            assert c.submit(importlib.util.find_spec, "secret").result() is None
            assert app.registered.submit().result() == "node"
            assert list(c.map(app.registered, range(2), chunksize=2)) == ["node"] * 2
            with warnings.catch_warnings(record=True) as caught:
                warnings.simplefilter("always")
                assert c.options(run_in="thread").submit(helper.version).result() == "node"
            assert "n1, which has another version of helper" in str(caught[0].message)
            with open("helper.py", "a") as file:
                file.write("VERSION = 'edited'")
            assert c.submit(helper.version).result() == "script"
            importlib.reload(helper)
            assert c.submit(helper.version).result() == "edited"
        """,
    )


@pytest.mark.slow
def test_tasks_have_each_module_as_the_script_has_imported_it(address, tmp_path, monkeypatch):
    monkeypatch.delenv("PYTHONDONTWRITEBYTECODE", raising=False)
    write(tmp_path, helper("first") | {"other/helper.py": helper("other")["helper.py"]})
    run(
        tmp_path,
        address,
        """
        def edit(module, version):
            with open(module, "a") as file:
                print(f"VERSION = {version!r}", file=file)
        def lazily():
            import helper
            return helper.version()
        with connect() as c:
            assert c.submit(lazily).result() == "first"
            edit("helper.py", "second")
            assert lazily() == c.submit(lazily).result() == "second"
            del sys.modules["helper"]
            sys.path.insert(0, "other")
            assert lazily() == c.submit(lazily).result() == "other"
        edit("other/helper.py", "third")
        with warnings.catch_warnings(record=True) as caught:
            warnings.simplefilter("always")
            connect().close()
        assert "helper: edited since this script imported it" in str(caught[0].message)
        """,
    )


@pytest.mark.slow
def test_each_connection_finds_the_files_as_it_has_shipped_them(address, tmp_path):
    write(tmp_path, {"changed.txt": "right", "removed.txt": "right"})
    run(
        tmp_path,
        address,
        """
        import pathlib, shutil
        def read():
            return [pathlib.Path(name).read_text() for name in ("changed.txt", "removed.txt")]
        def spoil():
            pathlib.Path("changed.txt").write_text("wrong")
            assert hs.current_cluster().submit(read).result() == ["wrong", "right"]
            os.remove("removed.txt")
        def remove_all():
            shutil.rmtree(pathlib.Path.cwd().parent)
        for damage in (spoil, remove_all, spoil):
            with connect(files=["changed.txt", "removed.txt"]) as c:
                assert c.submit(read).result() == ["right", "right"]
                c.submit(damage).result()
        """,
    )


@pytest.mark.slow
@pytest.mark.parametrize("has_home", [True, False])
def test_what_tasks_write_beside_their_files_outlasts_the_node(tmp_path, has_home):
    write(tmp_path, {"project/rows.txt": "rows", "project/read.txt": "read", "node/file": ""})
    node, address = tmp_path / "node", f"127.0.0.1:{free_ports(1)[0]}"
    state = node / ("state" if has_home else "file/state")
    options = "--slots", "1", "--allow-pickle", "--in-memory"
    with running_node(node, address, *options, TMPDIR=str(node), HUSTINGS_STATE_DIR=str(state)):
        run(
            tmp_path / "project",
            address,
            """
            import pathlib
            def train(name):
                pathlib.Path(name).write_text(pathlib.Path("rows.txt").read_text() + " trained")
            for name in ("rows.txt", "model.txt"):
                with connect(files=["rows.txt", "read.txt"]) as c:
                    c.submit(train, name).result()
            """,
        )
    kept = state if has_home else next(node.glob("hustings-files-*"))
    found = {x.name: x.read_text() for x in kept.rglob("*.txt")}
    assert found == {"rows.txt": "rows trained", "model.txt": "rows trained"}


@pytest.mark.slow
def test_a_runner_outlives_a_cleaner_that_ignores_locks(address, tmp_path):
    write(tmp_path, {"early.py": "", "late.py": "NAME = 'late'"})
    run(
        tmp_path,
        address,
        """
        import early, pathlib, shutil
        def copies():
            folders = pathlib.Path(early.__file__).parents
            return next(x for x in folders if "hustings-code" in x.name)
        def read():
            return pathlib.Path(early.__file__).with_name("late.py").read_text()
        def import_late():
            shutil.rmtree(copies())
            import late
            return late.NAME
        def remove_files(folder):
            for path in [x for x in folder.rglob("*") if x.is_file()]:
                path.unlink()
        with connect() as c:
            folder = c.submit(copies).result()
            for clean in (remove_files, shutil.rmtree):
                clean(folder)
                assert [c.submit(read).result() for _ in range(2)] == ["NAME = 'late'"] * 2
            assert c.submit(import_late).result() == "late"
        """,
    )


@pytest.mark.slow
def test_children_of_multiprocessing_need_no_file_of_the_script(address, tmp_path):
    write(tmp_path, helper("script"))
    run(
        tmp_path,
        address,
        """
        import helper, multiprocessing
        def in_a_pool():
            with multiprocessing.get_context("spawn").Pool(1) as pool:
                return pool.apply(helper.version)
        with connect() as c:
            os.remove(__file__)
            assert c.submit(in_a_pool).result(60) == "script"
        """,
    )


@pytest.mark.slow
def test_waiting_tasks_keep_their_code_and_versions_never_share_a_runner(address, tmp_path):
    leave = """
        import helper
        def both(_):
            return helper.version(), os.getpid()
        with connect() as c:
            print(*(c.options(keep=600).submit(both, i).task_id for i in range(150)))
        """
    gate = tmp_path / "open"
    with hs.Cluster.connect(address, allow_pickle=True, ship_code=False) as cluster:
        cluster.submit(subprocess.call, ["sh", "-c", f"until test -e {gate}; do sleep 0.05; done"])
        cluster.flush()
        tasks = {}
        for version in ("first", "second"):
            write(tmp_path, helper(version))
            tasks[version] = run(tmp_path, address, leave).split()
        gate.touch()
        seen = {name: {cluster.future(x).result(60) for x in ids} for name, ids in tasks.items()}
    ((first, one),), ((second, other),) = seen.values()
    assert (first, second, one != other) == ("first", "second", True)


def test_data_files_keep_their_relative_places(address, tmp_path):
    write(
        tmp_path,
        {
            "work/lib/reader.py": """
            import pathlib
            def beside():
                return pathlib.Path(__file__).with_name("beside.txt").read_text()
            """,
            "work/lib/beside.txt": "beside",
            "work/plugins/named.py": "X = 3",
            "data/ü b.csv": "1,2",
            "data/.git/HEAD": "",
        },
    )
    (tmp_path / "data" / "circle").symlink_to(tmp_path / "data")
    (tmp_path / "data" / "empty").mkdir()
    run(
        tmp_path / "work",
        address,
        """
        import importlib, pathlib, shutil
        from lib import reader
        read = pathlib.Path.read_text
        with connect(files=["../data", "lib/beside.txt", "plugins"]) as c:
            absolute = pathlib.Path("../data/ü b.csv").resolve()
            shutil.rmtree("../data")
            assert c.submit(read, pathlib.Path("../data/ü b.csv")).result() == "1,2"
            assert sorted(c.submit(os.listdir, "../data").result()) == ["empty", "ü b.csv"]
            assert c.submit(reader.beside).result() == "beside"
            assert c.submit(lambda: importlib.import_module("plugins.named").X).result() == 3
            error = c.submit(read, absolute).exception()
            assert "tasks have this file as '../data/ü b.csv'" in str(error), error
        """,
    )


@pytest.mark.slow(versions=True)
def test_a_missing_package_is_an_error_and_another_version_a_warning(address, tmp_path):
    write(
        tmp_path,
        {
            "site/fruit/__init__.py": "",
            "site/fresh_fruit-2.0.dist-info/top_level.txt": "fruit",
            "site/veg.py": "def grow(): pass",
            "site/vegetables-3.1.dist-info/RECORD": "veg.py,,",
        },
    )
    run(
        tmp_path,
        address,
        """
        sys.path.append("site")
        import fruit, veg
        with connect() as c:
            assert c.submit(abs, -1).result() == 1
            for fn in (veg.grow, lambda: veg.grow()):
                error = c.submit(fn).exception()
                assert isinstance(error, ModuleNotFoundError), error
                assert "on node n1: it lacks the package vegetables" in str(error), error
                assert "pip install vegetables==3.1" in str(error), error
            with warnings.catch_warnings(record=True) as caught:
                warnings.simplefilter("always")
                assert c.submit(lambda: fruit.__name__).result() == "fruit"
            assert "node n1 has fresh-fruit 1.0, the script has 2.0" in str(caught[0].message)
        """,
    )


def test_a_call_stays_the_same_when_the_script_imports_more(address, tmp_path):
    write(tmp_path, {"site/veg.py": "", "site/vegetables-3.1.dist-info/RECORD": "veg.py,,"})
    run(
        tmp_path,
        address,
        """
        def own(x):
            return abs(x)
        with connect() as c:
            first = {fn: c.options(keep=60).submit(fn, -1).task_id for fn in (abs, own)}
        sys.path.append("site")
        import veg
        for fn, task in first.items():
            with connect() as c:
                assert c.options(task_id=task).submit(fn, -1).result() == 1
            with connect() as c:
                error = c.options(task_id=task).submit(fn, -2).exception()
                assert isinstance(error, hs.TaskIdConflictError), error
        """,
    )


@pytest.mark.slow
def test_a_cluster_without_pickle_gets_nothing(tmp_path, monkeypatch):
    monkeypatch.delenv("HUSTINGS_LIMITS__PAYLOAD_BYTES", raising=False)  # only a bundle is large
    write(tmp_path, helper("script"))
    with (
        hs.Node.start_all([hs.Node()]) as (node,),
        hs.Cluster.connect(node.address, allow_pickle=True, files=[tmp_path]) as cluster,
    ):
        assert isinstance(cluster.submit(abs, -1).exception(30), hs.HustingsError)
        assert cluster._client.status()["store"]["values"] == 0


@pytest.mark.slow
@pytest.mark.parametrize(("size", "kept_bytes"), [(1 << 19, 0), (3 << 20, 3 << 20)])
def test_a_bundle_reaches_the_next_leader_and_only_its_pieces_outlast_its_last_task(
    tmp_path, monkeypatch, size, kept_bytes
):
    monkeypatch.delenv("HUSTINGS_LIMITS__PAYLOAD_BYTES", raising=False)  # only the bundle is large
    monkeypatch.chdir(tmp_path)
    Path("data.bin").write_bytes(os.urandom(size))
    with hs.Cluster.local(3, config=hs.Config.ci(), slots=1) as local:
        addresses = [node.address for node in local.nodes]
        with hs.Cluster.connect(
            *addresses, allow_pickle=True, files="data.bin", ship_code=False
        ) as c:
            Path("data.bin").unlink()
            waiting = c.options(delay=0.5).submit(os.path.getsize, "data.bin")
            waiting.accepted(30)
            local.kill(local.wait_leader())
            assert waiting.result(60) == size
        eventually(lambda: local._client.status()["store"]["bytes"] == kept_bytes)


def test_files_that_cannot_be_sent_are_refused_before_connecting(tmp_path, monkeypatch):
    def connect(files, **options):
        return hs.Cluster.connect("127.0.0.1:1", files=files, **{"allow_pickle": True} | options)

    os.mkfifo(tmp_path / "pipe")
    for files, text in (
        ([tmp_path / "absent"], "absent: No such"),
        ([tmp_path], "neither a file"),
        ([3], "give a list"),
    ):
        with pytest.raises(hs.ConfigError, match=text):
            connect(files)
    with pytest.raises(hs.ConfigError, match="allow_pickle=True"):
        connect([tmp_path], allow_pickle=False)
    write(tmp_path, {"two/a": "12345", "two/b": "12345"})
    for name, limit in (("MAX_FILES", 3), ("MAX_BYTES", 10)):
        monkeypatch.setattr(bundle, name, limit)
        assert len(bundle.DataFiles(tmp_path / "two").contents) == 3
        with monkeypatch.context() as lower:
            lower.setattr(bundle, name, limit - 1)
            with pytest.raises(hs.PayloadTooLargeError, match="the limit"):
                connect([tmp_path / "two"])


def archive(entries: dict[str, bytes], **manifest: object) -> memoryview:
    usual = {"modules": {}, "namespaces": {}, "search_path": [], "folder": None, "origin": None}
    file = io.BytesIO()
    with zipfile.ZipFile(file, "w", zipfile.ZIP_DEFLATED) as made:
        made.writestr("manifest.json", json.dumps(usual | manifest))
        for name, content in entries.items():
            made.writestr(name, content)
    return file.getbuffer()


def test_unpacking_stays_inside_its_folder_and_its_limits(monkeypatch):
    outside = [
        archive({name: b""}) for name in ("tree/../x", "tree//etc/x", "/x", "tree/a/../../x")
    ]
    for content in [*outside, archive({}, folder=".."), archive({}, modules={"m": "/etc/m.py"})]:
        with pytest.raises(ValueError, match="outside of them"):
            bundle.Bundle(content)
    monkeypatch.setattr(bundle, "MAX_BYTES", 1 << 20)
    with pytest.raises(hs.PayloadTooLargeError):
        bundle.Bundle(archive({"tree/zeros": bytes(2 << 20)}))
