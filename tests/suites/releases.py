"""Builds an earlier release: ``python tests/suites/releases.py COMMIT`` prints its interpreter."""

from __future__ import annotations

import os
import shutil
import subprocess
import sys
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
OUT = ROOT / "target" / "upgrade"


def build(commit: str) -> str:
    """An environment of its own with the release of that commit; its interpreter."""
    revision = ["git", "rev-parse", "--short=12", "--verify", f"{commit}^{{commit}}"]
    name = subprocess.run(revision, check=True, cwd=ROOT, capture_output=True, text=True)
    folder = OUT / name.stdout.strip()
    python, wheels, source = folder / "bin" / "python", folder / "wheels", folder / "source"
    if not list(wheels.glob("*.whl")):
        shutil.rmtree(folder, ignore_errors=True)
        subprocess.run(["git", "worktree", "prune"], check=True, cwd=ROOT)
        checkout = ["git", "worktree", "add", "--detach", str(source), commit]
        subprocess.run(checkout, check=True, cwd=ROOT)
        try:
            maturin = [sys.executable, "-m", "maturin", "build", "--release", "--locked"]
            subprocess.run(
                [*maturin, "-i", sys.executable, "--out", str(wheels)],
                check=True,
                cwd=source,
                env={**os.environ, "CARGO_TARGET_DIR": str(OUT / "build")},
            )
        finally:
            remove = ["git", "worktree", "remove", "--force", str(source)]
            subprocess.run(remove, check=True, cwd=ROOT)
    (wheel,) = wheels.glob("*.whl")
    subprocess.run([sys.executable, "-m", "venv", str(folder)], check=True)
    pip = [str(python), "-m", "pip", "install", "--quiet", "--disable-pip-version-check"]
    subprocess.run([*pip, "--force-reinstall", str(wheel)], check=True)
    return str(python)


if __name__ == "__main__":
    print(build(sys.argv[1]))
