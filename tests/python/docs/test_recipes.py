"""The programs of examples/recipes/: each does what it says."""

from __future__ import annotations

import re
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
    "unit_tests": "",
}
"""What each recipe prints."""


def test_every_recipe_is_known_short_and_on_its_page() -> None:
    page = (EXAMPLES.parent / "docs" / "recipes.md").read_text()
    recipes = {path.stem: path for path in (EXAMPLES / "recipes").glob("*.py")}
    assert set(recipes) == set(SAYS)
    assert [name for name in recipes if f"examples/recipes/{name}.py" not in page] == []
    assert [n for n, path in recipes.items() if len(path.read_text().splitlines()) > 65] == []


@pytest.mark.timeout(200)
@pytest.mark.parametrize(
    "name", [pytest.param(n, marks=[pytest.mark.slow] * (n == "grid_search")) for n in SAYS]
)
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
