"""Reports that a runner has another version of a module than a new runner of its node would get."""

from __future__ import annotations

import logging
import math
import os
import sys
import time

from .._inspect.modules import checksum_of, import_times, own_files, path_of
from .._serialization import edits

_MIN_PAUSE_S = 1.0
_PAUSE_FACTOR = 500
"""The pause is so many times as long as the last check."""

# A local cluster warns its script instead.
due = math.inf if edits.since or os.environ.get("HUSTINGS_RELOADS") else 0.0
"""The time of the next ``report``, by the monotonic clock."""
_imported: dict[str, tuple[float, int | None]] = {}
"""For each module: when its file was last seen written, and the checksum that was imported."""


def report() -> None:
    """Before an attempt: log the modules whose files have changed, once for each edit."""
    global due
    began = time.monotonic()
    changed = []
    for spec, written in own_files(sys.modules.copy()):
        name = spec.name
        seen, checksum = _imported.get(name, (None, None))
        if seen == written:
            continue
        present = checksum_of(name)
        if seen is None and not import_times.of(name) < written <= time.time():
            checksum = present
        _imported[name] = written, checksum
        changed += [path_of(spec)] * (checksum != present)
    if changed:
        logging.getLogger("hustings").warning(
            "%s changed after this runner's import. Newer runners have the new version, so this "
            "node may run both; restart it, or start it with --reload",
            ", ".join(changed[:5]),
        )
    now = time.monotonic()
    due = now + max(_MIN_PAUSE_S, (now - began) * _PAUSE_FACTOR)
