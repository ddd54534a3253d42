"""Writes LICENSE-THIRD-PARTY: the licence files of each crate that a wheel links, on any system.

With ``--check`` it writes nothing, and exits with 1 if the file is out of date.
"""

from __future__ import annotations

import json
import re
import subprocess
import sys
import textwrap
from pathlib import Path
from typing import Any

ROOT = Path(__file__).resolve().parents[1]
NOTICES = ROOT / "LICENSE-THIRD-PARTY"
TARGETS = (
    "x86_64-unknown-linux-gnu",
    "aarch64-unknown-linux-gnu",
    "x86_64-apple-darwin",
    "aarch64-apple-darwin",
    "x86_64-pc-windows-msvc",
)
LICENCE_FILE = re.compile(r"(licen[cs]e|unlicense|copying|copyright|notice)(?!.*\.rs$)", re.I)
HEADER = """\
The extension module of hustings links Rust's standard library (Apache-2.0 OR MIT, copyright The
Rust Project Developers) and the crates below. Their licence files follow the list, each text once.
A crate that publishes no such file is listed with its authors; LICENSE-APACHE and LICENSE-MIT have
the terms. `make fix` writes this file.
"""


def cargo(*arguments: str) -> str:
    command = ["cargo", *arguments, "--locked", "--features", "abi3"]
    return subprocess.run(command, cwd=ROOT, check=True, stdout=subprocess.PIPE, text=True).stdout


def linked_crates() -> list[dict[str, Any]]:
    """Return the metadata of other projects' crates, without those that only run in the build."""
    targets = [f"--target={target}" for target in TARGETS]
    tree = cargo("tree", "--package=hustings", "--edges=normal,no-proc-macro", *targets)
    linked = set(re.findall(r"([\w-]+) v(\S+)", tree))
    packages = json.loads(cargo("metadata", "--format-version=1"))["packages"]
    found = [p for p in packages if p["source"] and (p["name"], p["version"]) in linked]
    return sorted(found, key=lambda crate: (crate["name"], crate["version"]))


def licence_texts(crate: dict[str, Any]) -> list[str]:
    """Return a crate's licence files, also those of code that it bundles."""
    files = sorted(Path(crate["manifest_path"]).parent.rglob("*"))
    return [
        file.read_text(encoding="utf-8", errors="replace").strip("\n")
        for file in files
        if file.is_file() and LICENCE_FILE.match(file.name)
    ]


def render() -> str:
    listed = []
    # Keyed by the words of a text, since copies of one licence differ in their layout.
    texts: dict[str, tuple[str, dict[str, None]]] = {}
    for crate in linked_crates():
        name, own = f"{crate['name']} {crate['version']}", licence_texts(crate)
        authors = "" if own else f"; by {', '.join(crate['authors']) or crate['repository']}"
        listed.append(f"{name}: {crate['license']}{authors}")
        for text in own:
            texts.setdefault(" ".join(text.split()), (text, {}))[1][crate["name"]] = None
    rule = "=" * 100
    sections = []
    for text, names in texts.values():
        title = textwrap.fill(", ".join(names), len(rule), break_on_hyphens=False)
        sections.append(f"{rule}\n{title}\n{rule}\n\n{text}\n")
    return "\n".join([HEADER, *listed, "", *sections])


if __name__ == "__main__":
    if "--check" not in sys.argv:
        NOTICES.write_text(render(), encoding="utf-8")
    elif NOTICES.read_text(encoding="utf-8") != render():
        sys.exit(f"{NOTICES.name} is out of date; run `make fix`")
