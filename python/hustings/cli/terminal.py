"""Width and colour of terminal output. Output to a pipe or a file has neither."""

from __future__ import annotations

import io
import json
import os
import shutil
import sys
from argparse import Namespace
from typing import Literal, TextIO

Style = Literal["bold", "red", "green", "yellow", "cyan"]

_CODES: dict[Style, int] = {"bold": 1, "red": 31, "green": 32, "yellow": 33, "cyan": 36}
_STYLES_OF_STATES: dict[str, Style] = {
    **dict.fromkeys(("alive", "succeeded"), "green"),
    **dict.fromkeys(("draining", "cancelled"), "yellow"),
    **dict.fromkeys(("gone", "failed", "quarantined", "expired"), "red"),
    **dict.fromkeys(("leader", "assigned"), "cyan"),
}


def width() -> int | None:
    """Return the columns of the terminal, or ``None`` if standard output is no terminal."""
    return shutil.get_terminal_size().columns or None if _is_terminal(sys.stdout) else None


def paint(text: str, style: Style | None, stream: TextIO | None = None) -> str:
    """Return ``text`` in ``style`` if ``stream`` (default: standard output) shows colour."""
    is_wanted = not os.environ.get("NO_COLOR") and os.environ.get("TERM") != "dumb"
    if text and style and is_wanted and _is_terminal(stream or sys.stdout):
        return f"\x1b[{_CODES[style]}m{text}\x1b[0m"
    return text


def paint_state(word: str) -> str:
    """Return the role or state of a node or task in its colour."""
    return paint(word, _STYLES_OF_STATES.get(word))


def escape(text: str) -> str:
    """Return a user's text without what would move the cursor or end a line. Tabs stay."""
    from .._inspect.names import in_one_line  # `hustings --help` does not need the module

    return "\t".join(map(in_one_line, text.split("\t")))


def show(text: str, stream: TextIO | None = None) -> None:
    """Print lines that have users' text in them, each escaped."""
    print("\n".join(map(escape, text.split("\n"))), file=stream or sys.stdout, flush=True)


def report(text: str, style: Style, prefix: str = "hustings:") -> None:
    """Print an error or a warning on standard error, since standard output may be JSON."""
    print(paint(prefix, style, sys.stderr), end=" ", file=sys.stderr)
    show(text, sys.stderr)


def tolerate_encoding() -> None:
    """Escape the characters that standard output cannot encode, as a pipe on Windows may not."""
    out = sys.stdout
    if isinstance(out, io.TextIOWrapper) and (out.errors == "strict" or out.encoding != "utf-8"):
        out.reconfigure(errors="backslashreplace")


def _is_terminal(stream: TextIO | None) -> bool:
    # A standard stream is None in a process that was started with it closed.
    return stream is not None and stream.isatty()


def warn(text: str) -> None:
    """Warn beside the output, which may be JSON for a program."""
    report(text, "yellow")


def answer(arguments: Namespace, data: object, text: str) -> int:
    """Print the result of a command, with ``--json`` as data. Returns the exit code."""
    show(json.dumps(data) if arguments.json else text)
    return 0
