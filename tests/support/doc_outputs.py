"""Compares what an example prints with what its page shows."""

from __future__ import annotations

import difflib
import re

from doc_blocks import Command
from doc_sessions import Printed

TASK_ID = r"\b(?:[0-9a-f]{8}(?:-[0-9a-f]{4}){3}-)?[0-9a-f]{12}\b"
VARYING = {
    "client": r"@\S*#[0-9a-f]{8}\b",
    "id": rf"{TASK_ID}|\b[0-9a-f]{{16,}}\b",
    "path": r"(?<![\w.:/])~?(?:/[\w.-]+)+/",
    "time": r"(?:\d{4}-\d\d-\d\d[ T])?\d\d:\d\d:\d\d(?:[.,]\d+)?",
    "duration": r"\b(?:[\d.]+ ?(?:ms|s|min|m)\b ?)+",
    "node": r"\b[ns]\d\b",
    "term": r"(?<=term[ =])\d+",
    "role": r"\b(?:leader|voter)\b",
    "key": r"(?<=#key=)\S+",
    "pid": r"(?<=pid )\d+",
    "slots": r"(?<=\d/)\d+",
    "level": r"(?<=level) +\d+",
    "decimal": r"\b\d+\.\d+\b",
    "number": r"\b\d+(?:\.\d+)?\b",
}
"""The kinds of output that a block may name in its note ``varies``."""


def difference(step: Command, printed: Printed) -> str:
    """Return how the output differs from the page; empty if it does not.

    A busy machine causes notices, so a page may omit lines of stderr, except warnings and errors.
    """
    kinds = step.notes.get("varies", "").split()
    shown, out, err = (_lines(x, kinds) for x in (step.output, printed.out, printed.err))
    notices = [line for line in shown if line in err]
    shown = [line for line in shown if line not in notices]
    omitted = "\n".join(line for line in err if line not in notices)
    pattern = "".join(r"(?:.*\n)*?" if x == "..." else re.escape(x + "\n") for x in shown)
    if not re.fullmatch(pattern, "".join(line + "\n" for line in out)):
        return "\n".join([*difflib.ndiff(shown, out), "stderr:", printed.err])
    if printed.code not in (0, int(step.notes.get("exit", 0))):
        return f"exit code {printed.code}\n{printed.err}"
    return printed.err if re.search(r"Warning:|Traceback", omitted) else ""


def _lines(text: str, kinds: list[str]) -> list[str]:
    for kind in sorted(kinds, key=list(VARYING).index):
        text = re.sub(VARYING[kind], f" <{kind}> ", text)
    return [" ".join(line.split()) for line in text.splitlines() if line.strip()]
