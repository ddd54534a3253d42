"""The pages of the manual: their examples print what they show, and their links lead somewhere."""

from __future__ import annotations

import re
import runpy
import subprocess
import sys
from pathlib import Path

import pytest

import hustings as hs
from doc_blocks import PAGES, Cell, Command, File, Picture, steps, write_files
from doc_outputs import difference
from doc_reader import Reader
from doc_sessions import Printed
from harness import ROOT
from hustings import _core
from skips import needs_toml

DOCS = ROOT / "docs"
GUIDE = [page for page in PAGES if page.startswith("docs/guide/")]
WITH_EXAMPLES = [page for page in PAGES if any(isinstance(x, Command) for x in steps(page))]
SIMULATED = {"docs/guide/experiments.md", "docs/guide/policies.md", "docs/rules/simulation.md"}
"""The output of these pages depends on the default timeouts."""
FOR_A_BUSY_MACHINE = {
    "HUSTINGS_PROFILE": "ci",
    "HUSTINGS_ELECTION__RANK_DELAY_S": "0.15",
    "HUSTINGS_ELECTION__POLL_PATIENCE_S": "0.6",
}
"""The best node wins even if it waits for a processor."""
CHARTS = {"calm.png", "kill.png", "peers.png", "shares.png"}
"""Benchmarks draw them."""


@pytest.mark.slow
@pytest.mark.timeout(400)
@pytest.mark.parametrize("page", WITH_EXAMPLES)
def test_the_examples_of_a_page_print_and_draw_what_it_shows(page: str, tmp_path: Path) -> None:
    settings = {} if page in SIMULATED else FOR_A_BUSY_MACHINE
    reader = Reader(page, tmp_path, PYTEST_ADDOPTS="-p no:asyncio", **settings)
    drawn = [picture.path for picture, _ in reader.follow()]
    shown = [x.path for x in steps(page) if isinstance(x, Picture) and x.path.name not in CHARTS]
    assert sorted(drawn) == sorted(shown)


@pytest.mark.parametrize(
    ("shown", "notes", "printed", "fits"),
    [
        ("a\nb", {}, Printed("a\nb\n", ""), True),
        ("a\nb", {}, Printed("b\na\n", ""), False),
        ("a", {}, Printed("a\nb\n", ""), False),
        ("a\n...\nd", {}, Printed("a\nb\nc\nd\n", ""), True),
        ("n1 in 3 ms", {"varies": "node duration"}, Printed("n2 in 1.5 s", ""), True),
        ("n1 in 3 ms", {"varies": "duration"}, Printed("n2 in 3 ms", ""), False),
        ("a", {}, Printed("a", "", code=1), False),
        ("a", {}, Printed("a", "hustings: waiting"), True),
        ("a", {}, Printed("a", "x.py:1: HustingsWarning: stale"), False),
        ("notice\na", {}, Printed("a", "notice"), True),
        ("notice\na", {}, Printed("a", ""), False),
    ],
)
def test_output_fits_only_within_the_notes_of_its_block(shown, notes, printed, fits):
    assert (difference(Command("", shown, notes), printed) == "") == fits


def test_examples_are_written_as_programs_and_pass_the_linter(tmp_path: Path) -> None:
    for page in PAGES:
        write_files(page, tmp_path / page)
        code = [x for x in steps(page) if isinstance(x, File | Cell)]
        programs = [x.text for x in code if not x.text.startswith("# test_")]
        assert [text for text in programs if re.search(r"^ *assert ", text, re.M)] == []
    command = [
        sys.executable,
        "-m",
        "ruff",
        "check",
        "--no-cache",
        "--isolated",
        "--select=F,B",
    ]
    done = subprocess.run([*command, tmp_path], capture_output=True, text=True)
    assert done.returncode == 0, done.stdout + done.stderr


def test_each_page_of_the_guide_has_examples_and_each_picture_a_page() -> None:
    assert set(GUIDE) <= set(WITH_EXAMPLES)
    shown = {x.path for page in PAGES for x in steps(page) if isinstance(x, Picture)}
    assert shown == set((DOCS / "figures").iterdir())


def anchors_of(page: Path) -> set[str]:
    text = re.sub(r"^```.*?^```$", "", page.read_text("utf-8"), flags=re.M | re.S)
    titles = re.findall(r"^#+ (.*)", text, re.M)
    return {re.sub(r"[^\w\- ]", "", title.lower()).replace(" ", "-") for title in titles}


def test_links_and_the_pages_that_sources_name_exist() -> None:
    pages = [*ROOT.glob("*.md"), *DOCS.glob("**/*.md"), *ROOT.glob("examples/*/*.md")]
    anchors = {page: anchors_of(page) for page in pages}
    links = [
        (page, page.parent / (path or page.name), anchor)
        for page in pages
        for path, anchor in re.findall(r"\]\(([^):#]*)#?([^):]*)\)", page.read_text("utf-8"))
    ]
    for pattern in "python/**/*.py*", "src/**/*.rs", "examples/**/*", "benches/**/*.py", "*.md":
        for source in (x for x in ROOT.glob(pattern) if x.is_file() and x.suffix != ".pyc"):
            named = re.findall(rb"\bdocs/[\w/-]+\.md", source.read_bytes())
            links += [(source, ROOT / name.decode(), "") for name in named]
    broken = [
        f"{source}: {target}#{anchor}"
        for source, target, anchor in links
        if not target.exists() or (anchor and anchor not in anchors[target.resolve()])
    ]
    assert len(links) > 500
    assert broken == []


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
    api = (DOCS / "reference.md").read_text().partition("<!--")[0]
    names = set(hs.__all__) - set(hs.errors.__all__)
    assert [name for name in sorted(names) if not re.search(rf"`hs\.{name}\b", api)] == []


@pytest.mark.slow
def test_the_reference_is_that_of_the_docstrings() -> None:
    reference = runpy.run_path(str(ROOT / "tools" / "reference.py"))
    assert reference["PAGE"].read_text() == reference["render"](), "run `make fix`"
