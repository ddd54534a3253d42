"""Warnings about the script's main module in a process that runs its tasks."""

from __future__ import annotations

import ast
from collections.abc import Mapping
from typing import Any

from ..._inspect.names import here
from ..capture.changes import DIGEST_BYTES, content_of
from .reads import Reads, entries_in
from .source import Source
from .values import ABSENT, step_into
from .verification import lost_globals


def warn_of_erased_files(tree: ast.Module, file: str) -> None:
    """Warn if the import of a script has erased files."""
    for call in Source(tree).erasing_calls():
        here.warnings += (
            f"{file}:{call.lineno}: `{ast.unparse(call)}` runs again in each runner, and erases "
            "what was written before. Move it below `if __name__ == '__main__':`",
        )


def warn_if_initialized(name: str, value: Any, versions: tuple[bytes, bytes]) -> None:
    """Warn before a global is replaced that has neither the script's last nor its new value."""
    if content_of(value).digest not in [version[:DIGEST_BYTES] for version in versions]:
        lost_globals.add(name)
        here.warnings += (
            f"the script has changed the global {name!r}, so runners lose what their initializer "
            "stored in it. Keep that in a global of its own",
        )


def warn_of_shared_classes(
    fn: Any, names: Mapping[str, Any], definitions: Mapping[str, bytes]
) -> None:
    """Warn if a task in a thread reads data of a class that has changed since its submit."""
    reads = None
    for name, version in definitions.items():
        owner, _, attribute = name.partition(".")
        value = step_into(names.get(owner), attribute) if attribute else ABSENT
        if value is ABSENT or content_of(value).digest == version[:DIGEST_BYTES]:
            continue
        reads = reads or Reads(entries_in([fn, *map(names.get, definitions)]))
        if attribute in reads.words - reads.stored:
            here.warnings += (
                f"a task in a thread sees another value of {name} than at its submit, because "
                "threads share the script's classes. Pass it as an argument",
            )
