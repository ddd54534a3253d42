"""The programs of examples/recipes/: each does what it says."""

from __future__ import annotations

import re
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from harness import ROOT

EXAMPLES = ROOT / "examples"
SAYS = {
    "crawler": r"4 pages\n",
    "fan_out": r"import \d+\n([a-z]+ \d+\n){2}",
    "grid_search": r"\{'C': .+\} 0\.9\d*\n",
    "mail": r"0 minutes later: .*retry 1 of 50.*\n(.*\n){2}20 minutes later: sent to ada.*\n",
    "nightly_report": r"report: 0 3 \* \* \* Europe/Paris, next .*\nParis 50, Oslo 15\n",
    "one_of_three": r"(copy \d runs the job\n)that copy is killed\n(?!\1)copy \d runs the job\n",
    "order": "40 paid, approved by Ada\nlamp: reserved shipped\ndesk: reserved released\n",
    "pipeline": r"11 rows after 2 attempts\nextracted: 1 2 3 \n",
    "shared_frame": r"0\.0 5\.0 .* 45\.0\n",
    "sweep": r"(?s).*100 m/s at 40 degrees: \d+ m\n.*",
    "under_gunicorn": r"(worker \d+ runs the job\n)(?!\1)worker \d+ runs the job\n",
    "unit_tests": "",
}
"""What each recipe prints."""


def test_every_recipe_is_known_short_and_on_its_page() -> None:
    page = (EXAMPLES.parent / "docs" / "recipes.md").read_text()
    recipes = {path.stem: path for path in (EXAMPLES / "recipes").glob("*.py")}
    assert set(recipes) == {*SAYS, "embeddings"}  # a suite runs that one, since it downloads
    assert [name for name in recipes if f"examples/recipes/{name}.py" not in page] == []
    assert [n for n, path in recipes.items() if len(path.read_text().splitlines()) > 65] == []


@pytest.mark.slow
@pytest.mark.timeout(200)
@pytest.mark.parametrize("name", SAYS)
def test_a_recipe_does_what_it_says(name: str, tmp_path: Path) -> None:
    done = subprocess.run(
        [sys.executable, "-W", "error", str(EXAMPLES / "recipes" / f"{name}.py")],
        capture_output=True,
        text=True,
        timeout=180,
        cwd=tmp_path,
    )
    assert done.returncode == 0, done.stdout + done.stderr
    assert re.fullmatch(SAYS[name], done.stdout), done.stdout


@pytest.mark.slow
def test_the_sweep_continues_after_a_kill_and_starts_over_after_an_edit(tmp_path):
    shutil.copy(EXAMPLES / "recipes" / "sweep.py", tmp_path)
    shutil.copytree(EXAMPLES / "recipes" / "projectile", tmp_path / "projectile")
    command = [sys.executable, "-W", "error", "sweep.py"]
    result = r"(\d+ m/s at \d+ degrees): (\d+) m"

    def run():
        done = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True, timeout=100)
        output = done.stdout + done.stderr
        assert done.returncode == 0, output
        assert output.count("loading the model") <= 2
        return re.findall(r"computing (.*?degrees)", output), dict(re.findall(result, output))

    with subprocess.Popen(command, cwd=tmp_path, stdout=subprocess.PIPE, text=True) as first:
        finished = {}
        while len(finished) < 10:
            line = first.stdout.readline()
            assert line
            finished.update(re.findall(result, line))
        first.kill()
    computed, results = run()
    assert len(results) == 20
    assert finished.items() <= results.items()
    assert 0 < len(computed) == len(set(computed) - finished.keys())

    script = tmp_path / "sweep.py"
    script.write_text(script.read_text().replace("import time", "import time\n\n# new\nUNUSED = 1"))
    assert run() == ([], results)

    model = tmp_path / "projectile" / "physics.py"
    model.write_text(model.read_text().replace("9.81", "3.7"))
    computed, on_mars = run()
    assert sorted(computed) == sorted(results)
    assert all(int(on_mars[point]) > int(results[point]) for point in results)
