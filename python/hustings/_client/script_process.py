"""Lets the runners of a local cluster find what their script finds.

They read the script's import path and its key for ``multiprocessing`` from a private file. Their
folder stays that of the start, since tasks that wait in the queue may rely on it.
"""

from __future__ import annotations

import json
import multiprocessing.process
import os
import sys
from contextlib import suppress

from .._base.warning import warn
from .._inspect.names import can_be_imported
from .._platform.files import TemporaryPath

VARIABLE = "HUSTINGS_SCRIPT_PROCESS"
"""Names the file. Its first line has the key, and each further one a version of ``sys.path``."""


class ScriptProcess:
    """The side of the script."""

    def __init__(self, folder: str | None) -> None:
        key = bytes(multiprocessing.process.current_process().authkey)
        self.file = TemporaryPath(key.hex().encode() + b"\n")
        self.folder, self.path = folder, list(sys.path)
        """As they were at the last update."""
        self._has_warned = folder is None
        self._absolute = {"": folder or ""}

    def update(self) -> None:
        """Pass on a change of ``sys.path``, and warn of one of the folder."""
        if sys.path != self.path:
            path = list(sys.path)
            entries = [self._absolute.setdefault(x, os.path.abspath(x)) for x in map(str, path)]
            with open(self.file.path, "ab") as file:
                file.write(json.dumps(list(dict.fromkeys(entries))).encode() + b"\n")
            self.path = path
            can_be_imported.cache_clear()
        first = self.folder
        with suppress(OSError):
            self.folder = os.getcwd()
        if self.folder != first and not self._has_warned:
            self._has_warned = True
            warn(
                f"the script has changed its folder to {self.folder}, but tasks still run in "
                f"{first}. Give them absolute paths, or start the cluster after os.chdir"
            )
