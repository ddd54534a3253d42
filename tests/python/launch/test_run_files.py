"""Package data, requirements, reports and fetched files of launched clusters."""

import json
import os
import subprocess
import sys
import time
from pathlib import Path

import pytest

from hustings._base import relay, written_files
from hustings._launch import requirements
from hustings._launch.fetching import Fetch, Output
from hustings._serialization.shipping import package_files


@pytest.fixture(autouse=True)
def _own_folders(tmp_path, monkeypatch):
    monkeypatch.setenv("HUSTINGS_STATE_DIR", str(tmp_path / "state"))
    monkeypatch.chdir(tmp_path)


def write(files):
    for name, text in files.items():
        Path(name).parent.mkdir(parents=True, exist_ok=True)
        Path(name).write_text(text)


def fetch(*files):
    """Takes the node, the name, the text and the time of each. Returns all that is here then."""
    outputs = [Output(x, text, name, len(text), at * 10**9, 0o644) for x, name, text, at in files]
    size, here = written_files.PIECE_BYTES, Path("here").absolute()
    Fetch(here, lambda _, text, at: text[at : at + size].encode()).run(outputs)
    return {str(x.relative_to(here)): x.read_text() for x in here.rglob("*") if x.is_file()}


def test_a_fetch_replaces_only_what_an_earlier_one_wrote():
    assert fetch(("a", "r/x", "1", 1)) == {"r/x": "1"}
    assert fetch(("b", "r/x", "2", 2)) == {"r/x": "2"}
    assert fetch(("a", "r/x", "1", 1)) == {"r/x": "2", "r/x.from-a": "1"}
    write({"here/r/x": "mine"})
    for _ in range(2):
        assert fetch(("a", "r/x", "3", 2**31 - 1)) == {"r/x": "mine", "r/x.from-a": "3"}


def test_files_of_one_name_all_arrive_unless_they_are_equal():
    files = ("a", "log", "1", 5), ("b", "log", "2", 5), ("b", "log", "3", 4), ("c", "log", "1", 3)
    for _ in range(2):
        assert fetch(*files) == {"log": "1", "log.from-b": "2", "log.from-b.2": "3"}


def test_a_copy_that_only_an_earlier_run_had_is_named(tmp_path):
    fetch(("a", "log", "1", 2), ("b", "log", "2", 1))
    later = Fetch(tmp_path / "here", lambda *_: b"3")
    later.run([Output("a", "", "log", 1, 3 * 10**9, 0o644)])
    assert later.outdated() == [tmp_path / "here/log.from-b"]


@pytest.mark.parametrize("more", [-1, 0, 1])
def test_a_file_arrives_whole_and_below_the_folder(more):
    text = "x" * (written_files.PIECE_BYTES + more)
    assert fetch(("a", "/../../x", text, 1)) == {"x": text}


def test_a_script_gets_whole_rows_from_its_start_on(tmp_path):
    earlier = "".join(f'[{time.time() - 300 + n / 10}, "old"]\n' for n in range(100))
    write({"output.jsonl": earlier, "warnings.jsonl": earlier.partition("\n")[0] + "\n"})
    relay.append(tmp_path, "output", [["new"]])
    with open("output.jsonl", "a", buffering=1) as file:
        print(f'[{time.time()}, "ha', end="", file=file, flush=True)
        rows, offsets, _ = relay.read(tmp_path, {}, 200)
        assert rows == [("output", ["new"]), ("warnings", ["old"])]
        print('lf"]', file=file)
    assert relay.read(tmp_path, offsets, 200)[0] == [("output", ["half"])]


READER = """
import os, shutil, tempfile
os.getenv("READ"), os.environ["ALSO"], "TESTED" in os.environ
os.environ.get("_".join(["COM", "PUTED"]))
dict(os.environ), os.environ.copy(), {**os.environ}, list(os.environ.items())
shutil.get_terminal_size(), tempfile.gettempdir()
os.environ["OWN"] = "1"
os.environ["OWN"]
"""


def test_only_variables_that_the_project_reads_are_reported(tmp_path):
    write({"reader.py": READER})
    code = "import pathlib, hustings._runner.interpreter.environment as v;"
    code += "v.install(pathlib.Path()); import reader"
    subprocess.run([sys.executable, "-c", code], env=os.environ | {"ALSO": "secret"}, check=True)
    rows = relay.read(tmp_path, {}, 0)[0]
    assert [row[0] for _, row in rows] == ["READ", "ALSO", "TESTED", "COM_PUTED"]
    assert "secret" not in str(rows)


def test_the_smallest_package_data_travels_and_the_rest_is_named(tmp_path, monkeypatch):
    monkeypatch.setattr(package_files, "MAX_PACKAGE_BYTES", 5)
    write({"p/big": "4444", "p/d/a": "22", "p/b": "333", "p/.env": "", "p/.gitkeep": ""})
    modules = {"p": (f"{tmp_path}/p/__init__.py", b""), "top": (f"{tmp_path}/top.py", b"")}
    files = package_files.PackageFiles()
    assert "sent: p/.env (hidden); p/big (beyond the limit" in files.add(modules, ())
    assert list(map(os.path.relpath, files.contents)) == ["p/d/a", "p/b"]
    assert files.add(modules, ()) == ""


def test_the_metadata_of_an_editable_install_is_found_by_its_folder(tmp_path, monkeypatch):
    url = json.dumps({"url": (tmp_path / "my project").as_uri()})
    write({f"site/{x}-1.dist-info/METADATA": x for x in ("mine", "other")})
    write({"site/mine-1.dist-info/direct_url.json": url})
    monkeypatch.syspath_prepend(tmp_path / "site")
    found = package_files.metadata_of({"p": (f"{tmp_path}/my project/src/p/__init__.py", b"")})
    assert found == {"mine-1.dist-info/METADATA": b"mine"}


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16"])
def test_a_requirements_file_travels_with_those_that_it_names(encoding):
    write({"more/base.txt": "six  # why\n-c pins.txt\n-r ../all.txt", "more/pins.txt": "six<2"})
    lines = ["-r more/base.txt", "-e .[dev]", "hustings>=0.1", "more", "dist/a.whl", "--pre"]
    Path("all.txt").write_text("\r\n".join([*lines, "b @ https://h.test/b.whl#x"]), encoding)
    assert requirements.read("all.txt") == {
        "requirements": ["six", "more", "--pre", "b @ https://h.test/b.whl#x"],
        "constraints": ["six<2"],
        "wheels": ["dist/a.whl"],
    }


def test_a_settings_file_that_stays_behind_is_named_if_the_code_reads_one(tmp_path):
    write({".env": "SCALE=10"})
    for source, sent, is_named in [
        (b"load_dotenv()", (), True),
        (b"load_dotenv()", [f"{tmp_path}/.env"], False),
        (b"os.environ", (), False),
    ]:
        said = package_files.PackageFiles().add({"m": (f"{tmp_path}/m.py", source)}, sent)
        assert (".env (hidden)" in said) == is_named
