"""Every block of Python in the pages runs, in the order of its page, with warnings as errors."""

from __future__ import annotations

import re
import runpy
import subprocess
import sys
from pathlib import Path

import pytest

import hustings as hs
from harness import ROOT
from hustings import _core
from skips import needs_toml

DOCS = ROOT / "docs"
SCRIPTS = (
    "elections.md",
    "functions.md",
    "futures.md",
    "inspecting.md",
    "lab.md",
    "leadership.md",
    "messages.md",
    "migrating.md",
    "observing.md",
    "output.md",
    "recipes.md",
    "runners.md",
    "scheduling.md",
    "steps.md",
    "streams.md",
    "tasks.md",
    "values.md",
    "waiting.md",
    "tracing.md",
    "integrations/joblib.md",
    "integrations/dask.md",
    "integrations/notebooks.md",
)
"""Pages whose blocks are one script."""
TESTS = ("integrations/pytest.md",)
"""Pages whose blocks are tests."""
PROJECTS = ("integrations/django.md",)
"""Pages whose blocks are the files of a project, with a test of their own."""


def blocks(page: str) -> list[str]:
    text = (DOCS / page).read_text()
    return re.findall(r"^```python\n(.*?)^```$", text, re.M | re.S)


def run(*arguments: str, cwd: Path) -> None:
    done = subprocess.run(
        [sys.executable, *arguments], capture_output=True, text=True, timeout=280, cwd=cwd
    )
    assert done.returncode == 0, done.stdout + done.stderr


@pytest.mark.slow
@pytest.mark.timeout(300)
@pytest.mark.parametrize("page", SCRIPTS)
def test_the_blocks_of_a_page_run(page: str, tmp_path: Path) -> None:
    script = tmp_path / "page.py"
    script.write_text("\n".join(blocks(page)))
    run("-W", "error", str(script), cwd=tmp_path)


@pytest.mark.slow
@pytest.mark.timeout(300)
@pytest.mark.parametrize("page", TESTS)
def test_the_tests_of_a_page_pass(page: str, tmp_path: Path) -> None:
    (tmp_path / "test_page.py").write_text("\n".join(blocks(page)))
    run("-m", "pytest", "-q", "-W", "error", "--strict-markers", "-p", "no:asyncio", cwd=tmp_path)


def test_every_page_of_an_integration_is_tested() -> None:
    pages = {f"integrations/{path.name}" for path in (DOCS / "integrations").glob("*.md")}
    tested = (*SCRIPTS, *TESTS, *PROJECTS)
    assert pages == {page for page in tested if page.startswith("integrations/")}
    assert all(blocks(page) for page in tested)


@needs_toml
def test_the_sample_of_settings_is_one(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    (text,) = re.findall(r"^```toml\n(.*?)^```$", (DOCS / "settings.md").read_text(), re.M | re.S)
    sample = tmp_path / "hustings.toml"
    sample.write_text(text)
    monkeypatch.setenv("HUSTINGS_CONFIG", str(sample))
    assert hs.Config().limits.outcome_ttl_s == 3600


def test_every_setting_error_and_name_is_on_its_page() -> None:
    settings = (DOCS / "settings.md").read_text()
    assert [knob["name"] for knob in _core.knobs() if f"`{knob['name']}`" not in settings] == []
    errors = (DOCS / "errors.md").read_text()
    assert [name for name in hs.errors.__all__ if f"`{name}`" not in errors] == []
    api = (DOCS / "api.md").read_text()
    names = set(hs.__all__) - set(hs.errors.__all__)
    assert [name for name in sorted(names) if not re.search(rf"`hs\.{name}\b", api)] == []


def test_the_reference_is_that_of_the_docstrings() -> None:
    reference = runpy.run_path(str(ROOT / "tests" / "reference.py"))
    assert reference["PAGE"].read_text() == reference["render"](), "run `make fix`"
