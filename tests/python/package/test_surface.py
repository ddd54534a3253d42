"""What ``dir``, ``help`` and the reference show of the package."""

from __future__ import annotations

import importlib
import pydoc
import re
import runpy
from operator import attrgetter

import pytest

import hustings as hs
from harness import ROOT

REFERENCE = ROOT / "docs" / "reference.md"
MODULES = ["certs", "errors", "loads", "scenes", "testing", "viz"]
INTEGRATIONS = [
    pytest.param(f"integrations.{name}", marks=pytest.mark.slow)
    for name in ("dask", "django", "joblib")
]


def test_dir_lists_the_public_names_only() -> None:
    importlib.import_module("hustings.cluster")  # an import makes a submodule an attribute
    assert [x for x in dir(hs) if x not in hs.__all__ and not x.startswith("__")] == []
    assert set(hs.__all__) <= set(dir(hs))


@pytest.mark.parametrize("name", [*MODULES, *INTEGRATIONS])
def test_dir_of_a_public_module_lists_its_own_classes_and_functions(name: str) -> None:
    module = importlib.import_module(f"hustings.{name}")
    names = set(dir(module)) - {"CancelledError"}  # the standard library's, on purpose
    homes = {key: getattr(getattr(module, key), "__module__", "") for key in names}
    assert homes
    assert [x for x, home in homes.items() if x[0] == "_" or not home.startswith("hustings.")] == []


@pytest.mark.slow
def test_help_and_the_reference_begin_with_the_same_dozen_names() -> None:
    screen = "\n".join(pydoc.plain(pydoc.render_doc(hs)).splitlines()[:24])
    names = re.findall(r"^ +hs\.([\w.]+) +(.+)$", screen, re.M)
    assert len(names) == 12
    assert all(callable(attrgetter(name)(hs)) for name, _ in names)
    start = REFERENCE.read_text().partition("\n## ")[0]
    assert re.findall(r"^\| \[`hs\.([\w.]+)`\]\S+ \| (.+) \|$", start, re.M) == names


def test_internal_members_are_not_in_the_reference() -> None:
    internal = runpy.run_path(str(ROOT / "tools" / "reference.py"))["INTERNAL"]
    sections = dict(re.findall(r"^#+ `(\S+)`\n(.*?)(?=^#|\Z)", REFERENCE.read_text(), re.M | re.S))
    for owner, members in internal.items():
        for member in members.split():
            assert f"{owner}.{member}" not in sections
            assert f"\n- `{member}`" not in sections[owner]
