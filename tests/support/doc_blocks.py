"""Reads the examples of a page of the manual, as the steps that its reader takes.

``CONTRIBUTING.md`` describes the kinds of blocks, and the notes in HTML comments before them.
"""

from __future__ import annotations

import re
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

from harness import ROOT

PAGES = ["README.md", *sorted(x.relative_to(ROOT).as_posix() for x in ROOT.glob("docs/**/*.md"))]
_PART = re.compile(
    r"^(?:<!-- (?P<notes>[^\n]*) -->\n)?"
    r"(?:```(?P<kind>\w*)\n(?P<text>.*?)^```$|!\[[^\]]*\]\((?P<picture>[^)]*)\)$)",
    re.M | re.S,
)
_FILE_NAME = re.compile(r" ?# ([\w/]+\.py)\n")


@dataclass
class File:
    name: str
    text: str


@dataclass
class Edit:
    name: str
    old: str
    new: str


@dataclass
class Command:
    text: str
    output: str
    notes: dict[str, str]


@dataclass
class Cell(Command):
    """A cell of a notebook."""


@dataclass
class Picture:
    path: Path
    notes: dict[str, str]


def steps(page: str) -> Iterator[File | Edit | Command | Picture]:
    text = (ROOT / page).read_text("utf-8")
    parts = list(_PART.finditer(text))
    for part, after in zip(parts, [*parts[1:], None], strict=False):
        kind, body = part["kind"], part["text"]
        if part["picture"]:
            yield Picture(((ROOT / page).parent / part["picture"]).resolve(), _notes(part))
        elif kind == "console":
            for entry in re.split(r"^\$ ", body, flags=re.M)[1:]:
                command, output = re.split(r"(?<!\\)\n", entry, maxsplit=1)
                yield Command(command, output, _notes(part))
        elif kind == "diff":
            lines = body.splitlines()[1:]
            old, new = ("\n".join(x[1:] for x in lines if x[:1] != sign) for sign in "+-")
            yield Edit(_FILE_NAME.match(body)[1], old, new)
        elif kind == "python" and (name := _FILE_NAME.match(body)):
            yield File(name[1], body)
        elif kind == "python":
            is_next = after and not text[part.end() : after.start()].strip()
            has_output = is_next and after["kind"] == "text"
            yield Cell(body, after["text"], _notes(after)) if has_output else Cell(body, "", {})


def _notes(part: re.Match[str]) -> dict[str, str]:
    pairs = (note.partition(":") for note in (part["notes"] or "").split(";") if note)
    return {name.strip(): value.strip() for name, _, value in pairs}


def write_files(page: str, folder: Path) -> None:
    """Write each file of a page, before any edit."""
    for step in steps(page):
        if isinstance(step, File):
            write(step, folder)


def write(step: File | Edit, folder: Path) -> None:
    path = folder / step.name
    path.parent.mkdir(parents=True, exist_ok=True)
    if isinstance(step, File):
        path.write_text(step.text)
    else:
        before, after = path.read_text().split(step.old)  # the place must be unique
        path.write_text(before + step.new + after)
