"""Prints what the package and its extras need, a line each, for ``pip install -r``. So they can be
fetched while the package is still being compiled.

    python tests/make/extras.py dev all
"""

from __future__ import annotations

import sys
from pathlib import Path

if sys.version_info >= (3, 11):
    import tomllib
else:
    # Python 3.10 has no reader of its own, but each environment has pip's.
    from pip._vendor import tomli as tomllib

ROOT = Path(__file__).resolve().parents[2]


def main() -> None:
    """Prints each requirement once."""
    project = tomllib.loads((ROOT / "pyproject.toml").read_text(encoding="utf-8"))["project"]
    extras = project["optional-dependencies"]
    lines = project["dependencies"] + [line for name in sys.argv[1:] for line in extras[name]]
    print(*dict.fromkeys(lines), sep="\n")


if __name__ == "__main__":
    main()
