"""Notes the files that tasks on an SSH host use, or look for, besides those that were shipped."""

from __future__ import annotations

import os
import sys
import tempfile
from contextlib import suppress
from pathlib import Path
from typing import Any

from .._base import relay, written_files

MAX_REMEMBERED = 100_000
"""Paths that a runner does not note a second time."""
MAX_MISSING = 1_000
"""Files that a runner reports as missing."""
_LISTINGS = ("os.scandir", "os.listdir")
_EVENTS = {"open": 0, "os.mkdir": 0, "os.rename": 1, "sqlite3.connect": 0, "subprocess.Popen": 1}
"""The argument of each audit event that names a file."""
_EVENTS |= dict.fromkeys(_LISTINGS, 0)

script_folder = ""
"""The working folder of the script whose bundle this runner has."""


def watch(run: Path) -> None:
    """Note writes from now on, if the node has asked for that."""
    if not (start := written_files.load(run / written_files.START)):
        return
    seen: set[str] = set()
    missing: set[str] = set()
    began_ns = (run / written_files.START).stat().st_mtime_ns
    has_told = start["cwd"] == start["script"]
    temporary = tempfile.gettempdir()

    def note(path: str) -> None:
        if len(seen) > MAX_REMEMBERED:
            seen.clear()
        seen.add(path)
        wanted = (script_folder or start["script"], start["cwd"])
        above = (x for x in (*wanted, temporary, str(run)) if f"{path}/".startswith(f"{x}/"))
        if (folder := max(above, key=len, default="")) in wanted:
            name = os.path.relpath(path, folder)
            if not name.startswith(".") and {"__pycache__", "site-packages"}.isdisjoint(
                name.split("/")
            ):
                relay.append(run, written_files.WRITTEN, [(path, name)])

    def note_read(name: str) -> None:
        nonlocal has_told
        if os.path.isabs(name) or name in missing:
            return
        if not os.path.exists(name) and len(missing) < MAX_MISSING:
            missing.add(name)
            relay.append(run, "missing", [[name]])
        is_at_home = not has_told and os.getcwd() == start["cwd"] and os.path.isfile(name)
        if is_at_home and os.stat(name).st_ctime_ns < began_ns:
            has_told = True
            text = (
                f"a task reads {name} in {start['cwd']}, where it was before this cluster. With "
                "files=, tasks run in a copy of your folder instead"
            )
            relay.append(run, "notices", [(text, "read at home")])

    def audit(event: str, arguments: tuple[Any, ...]) -> None:
        if event not in _EVENTS:
            return
        with suppress(TypeError, OSError, ValueError):  # a descriptor, or the folder is gone
            given = arguments[_EVENTS[event]]
            if event in _LISTINGS or (event == "open" and not arguments[2] & os.O_ACCMODE):
                note_read(os.fsdecode(given))
                return
            for name in _paths_in(given) if event == "subprocess.Popen" else [os.fsdecode(given)]:
                if (path := os.path.abspath(name)) not in seen:
                    note(path)

    sys.addaudithook(audit)


def _paths_in(command: list[Any]) -> list[str]:
    """Return the words of a command that may name its output. Only changed files count later."""
    words = (x for argument in command[1:] for x in os.fsdecode(argument).split())
    names = (word.rpartition("=")[2].strip("'\">;") for word in words)
    return [name for name in names if "/" in name or os.path.isdir(name)]
