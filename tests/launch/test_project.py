"""One research project on a laptop, by SSH and in Slurm, as a user who is not root."""

import os
import shutil
import subprocess
import sys
import sysconfig
import tempfile
from pathlib import Path

import pytest

from harness import ROOT
from slurm_hosts import SlurmHosts
from ssh_hosts import USER, SshHosts

pytestmark = pytest.mark.timeout(600)

PROJECT = {
    "src/growth/constants.json": '{"k": 2}',
    "src/growth_model.egg-info/PKG-INFO": "Name: growth-model\nVersion: 0.3\n",
    "src/growth/__init__.py": """
import importlib.metadata, importlib.resources, json, logging, os, pathlib, subprocess, warnings

SCALE = int(os.environ.get("GROWTH_SCALE", 1))
RESULTS = pathlib.Path(__file__).parents[2] / "results"

def fit(seed):
    assert os.getuid() != 0
    k = json.loads(importlib.resources.files("growth").joinpath("constants.json").read_text())["k"]
    print("fitting", seed)
    logging.getLogger("growth").info("seed %d is done", seed)
    warnings.warn(f"seed {seed} diverged")
    RESULTS.mkdir(exist_ok=True)
    (RESULTS / f"{seed}.csv").write_text(importlib.metadata.version("growth-model"))
    subprocess.run(f"mkdir -p plots; echo $GROWTH_SCALE > plots/{seed}.txt", shell=True, check=True)
    return SCALE * k * seed
""",
    "run.py": """
import sys, growth, hustings as hs

if __name__ == "__main__":
    with eval(f"hs.Cluster.{sys.argv[1]}") as cluster:
        print(list(cluster.map(growth.fit, range(6))))
        cluster.fetch()
""",
}


@pytest.fixture
def folder():
    with tempfile.TemporaryDirectory() as made:
        os.chmod(made, 0o755)
        yield Path(made)


def interpreter():
    """Returns Debian's Python if that of the tests is in root's private home."""
    is_open = subprocess.run(["test", "-x", sys.executable], user=USER).returncode == 0
    return sys.executable if is_open else f"/usr/bin/python3.{sys.version_info.minor}"


def check_project(home, environment, start):
    for name, text in PROJECT.items():
        (home / name).parent.mkdir(parents=True, exist_ok=True)
        (home / name).write_text(text)
    shutil.chown(home, USER)
    path = f"{home}/src:{ROOT}/python:{sysconfig.get_path('purelib')}"
    own = {"HOME": home, "HUSTINGS_STATE_DIR": home / ".state", "PYTHONPATH": path}
    env, command = environment | own | {"GROWTH_SCALE": "10"}, [interpreter(), "run.py", start]
    done = subprocess.run(
        command,
        cwd=home,
        env=env,
        user=USER,
        group=USER,
        extra_groups=[],
        capture_output=True,
        text=True,
    )
    assert (done.returncode, "HustingsWarning" in done.stderr) == (0, False), done.stderr
    assert "[0, 20, 40, 60, 80, 100]" in done.stdout
    for seed in range(6):
        assert done.stdout.count(f"] fitting {seed}\n") == 1
        assert f"growth: seed {seed} is done" in done.stderr
        assert f"UserWarning: seed {seed} diverged" in done.stderr
    files = {x.name: x.read_text() for x in (*home.glob("results/*"), *home.glob("plots/*"))}
    kinds = ("csv", "0.3"), ("txt", "10\n")
    assert files == {f"{seed}.{kind}": text for seed in range(6) for kind, text in kinds}


def check_what_stays(states):
    left = "".join(x.read_text() for state in states for x in state.rglob("*") if x.is_file())
    assert all(f"fitting {seed}" in left for seed in range(6))
    assert ("PRIVATE KEY" in left, "GROWTH_SCALE" in left) == (False, False)


def test_local(folder):
    check_project(folder, dict(os.environ), "local(3)")


def test_ssh(folder):
    with SshHosts(folder, user=USER) as hosts:
        check_project(hosts.laptop, hosts.environment, "ssh('a,b,c', env=['GROWTH_SCALE'])")
        check_what_stays([hosts.laptop / ".state", *(hosts.home(x) / ".local" for x in "abc")])


def test_slurm(folder):
    with SlurmHosts(folder) as slurm:
        check_project(slurm.login, slurm.environment, "slurm(3)")
        check_what_stays([slurm.login / ".state"])
