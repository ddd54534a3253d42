"""Takes over the import path and the key of a local cluster's script; see the module of this name
in ``_client``."""

from __future__ import annotations

import json
import os
import sys
from collections.abc import Callable
from contextlib import suppress
from typing import Any

from .._base.import_path import join_entries


class ScriptFollower:
    """An import finder that finds nothing. It updates this process before the others search."""

    def __init__(self, file: str, extend_path: Callable[[str], None]) -> None:
        self._file, self._extend_path = file, extend_path
        with open(file, "rb") as lines:
            self._key, self._read = bytes.fromhex(lines.readline().decode()), lines.tell()

    def find_spec(self, name: str, path: Any, _target: Any = None) -> None:
        """Part of the import protocol."""
        if name == "multiprocessing.connection":
            # Before any listener of this process exists. The proxies of a manager need the key.
            own = sys.modules["multiprocessing.process"].current_process()
            own.authkey = self._key
        elif path is None:
            with suppress(OSError):  # the script has ended
                self._follow()

    def _follow(self) -> None:
        if os.stat(self._file).st_size > self._read:
            with open(self._file, "rb") as lines:
                lines.seek(self._read)
                while (line := lines.readline()).endswith(b"\n"):
                    self._extend_path(join_entries(json.loads(line)))
                    self._read = lines.tell()
