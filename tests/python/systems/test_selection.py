"""HUSTINGS_PLATFORM selects the implementations of other systems, and no other module chooses.

The suite `portable` runs all tests with those of macOS.
"""

import os
import re
import subprocess
import sys
from pathlib import Path

import pytest

import hustings as hs
from harness import ROOT, eventually
from hustings._platform import environments

pytestmark = pytest.mark.skipif(
    sys.platform != "linux", reason="platform: only Linux has all variants"
)

LARGE_VALUE = """
import os, signal, sys, hustings as hs
if __name__ == "__main__":
    with hs.Cluster.local(1, isolated=True) as c:
        kept = c.submit(bytes, 1 << 20)
        assert len(kept.result(60)) == 1 << 20
        print(len(os.listdir(hs._core.shared_folder())), flush=True)
        if sys.argv[1] == "killed":
            c.kill("n1")
            os.kill(os.getpid(), signal.SIGKILL)
"""


def python(system, *words, **variables):
    environment = {**os.environ, "HUSTINGS_PLATFORM": system, **variables}
    command = [sys.executable, *words]
    return subprocess.run(command, env=environment, cwd=ROOT, capture_output=True, text=True)


@pytest.mark.slow
@pytest.mark.parametrize("system", ["macos", "windows"])
def test_the_implementations_of_another_system_pass_the_common_tests(system):
    tests = Path(__file__).with_name("test_everywhere.py")
    chosen = "not simulat and not command"
    done = python(system, "-m", "pytest", "-q", "-p", "no:cacheprovider", "-k", chosen, str(tests))
    assert done.returncode == 0, done.stdout + done.stderr


def test_an_unknown_system_is_refused():
    done = python("mac", "-c", "import hustings")
    assert 'HUSTINGS_PLATFORM="mac": give one of linux, macos, windows' in done.stderr


@pytest.mark.slow
@pytest.mark.parametrize("end", ["in order", "killed"])
def test_the_files_of_large_values_are_removed(end, tmp_path):
    script = tmp_path / "script.py"
    script.write_text(LARGE_VALUE)
    done = python("macos", str(script), end, TMPDIR=str(tmp_path))
    assert int(done.stdout) > 0, done.stderr

    def are_gone():
        if end == "killed":
            python("macos", "-c", "import hustings", TMPDIR=str(tmp_path))
        return not list(tmp_path.glob("hustings-values-*/*"))

    eventually(are_gone)


@pytest.mark.parametrize("system", ["linux", "macos"])
def test_a_process_is_found_by_its_environment(system, monkeypatch, tmp_path):
    monkeypatch.setenv("HUSTINGS_PLATFORM", system)
    value = f"{tmp_path}/a b/node1"
    marked = {**os.environ, "MARK": value}
    with subprocess.Popen(["cat"], stdin=subprocess.PIPE, env=marked) as process:
        eventually(lambda: environments.with_entry(f"MARK={value}") == [process.pid])
        assert environments.has_entry(process.pid, f"MARK={value}")
        assert not environments.has_entry(process.pid, f"MARK={value[:-1]}")
    assert environments.with_entry(f"MARK={value}") == []


def test_only_the_platform_package_knows_the_operating_system():
    bound = r"sys\.platform|os\.name\b|hasattr\((os|signal),|fcntl|psutil|IS_LINUX|/proc\b|SYSTEM\b"
    root = Path(hs.__file__).parent
    files = [path for path in root.rglob("*.py") if "_platform" not in path.parts]
    assert len(files) > 100
    assert [path.name for path in files if re.search(bound, path.read_text())] == []
