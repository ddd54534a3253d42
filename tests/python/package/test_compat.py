"""What the release offered is there still: names, parameters, commands, flags, knobs, messages."""

from __future__ import annotations

import subprocess
import sys
from pathlib import Path

import pytest

from harness import ROOT

COMPAT = ROOT / "tests" / "compat"


@pytest.mark.parametrize("release", sorted(COMPAT.glob("api-*.json")), ids=lambda path: path.stem)
def test_nothing_that_a_release_offered_is_gone(release: Path) -> None:
    pytest.importorskip("grpc_tools.protoc")
    compare = [sys.executable, str(COMPAT / "api_snapshot.py"), str(ROOT), "--against"]
    run = subprocess.run([*compare, str(release)], capture_output=True, text=True, timeout=110)
    assert run.returncode == 0, run.stdout + run.stderr
