"""Extracts code blocks from the documentation and runs them."""

from __future__ import annotations

import re
import subprocess
import sys
from pathlib import Path

from harness import ROOT


def blocks(page: str, kind: str) -> list[str]:
    text = (ROOT / page).read_text()
    return re.findall(rf"^```{kind}\n(.*?)^```$", text, re.M | re.S)


def run(script: Path) -> str:
    done = subprocess.run(
        [sys.executable, "-W", "error", str(script)],
        capture_output=True,
        text=True,
        timeout=280,
        cwd=script.parent,
    )
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout
