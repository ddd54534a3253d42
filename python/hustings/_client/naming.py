"""The name of the client to which the tasks of a session belong."""

from __future__ import annotations

import os
import socket
import sys

from .._inspect.names import in_one_line

_MAX_PART = 40
"""Bytes of the program's name, and of the host's. Each task is stored with both."""


def default_name() -> str:
    """Return a new name that shows program and host, such as ``sweep.py@lab3#4f09a2c7``."""
    host = socket.gethostname()
    if not host.replace(".", "").isdigit():
        host = host.partition(".")[0]
    # Not from `random`, which scripts seed and forked children inherit.
    return f"{_shorten(_program())}@{_shorten(host)}#{os.urandom(4).hex()}"


def _program() -> str:
    main = sys.modules.get("__main__")
    module = getattr(getattr(main, "__spec__", None), "name", None)
    if "ipykernel" in sys.modules and not hasattr(main, "__file__"):
        return "notebook"
    # A folder or an archive that is run has only the name `__main__`.
    if isinstance(module, str) and module != "__main__":
        return module.removesuffix(".__main__")
    path = str(next(iter(getattr(sys, "argv", ())), ""))
    return "python" if path in ("", "-", "-c", "-m") else os.path.basename(os.path.normpath(path))


def _shorten(text: str) -> str:
    return in_one_line(text).encode()[:_MAX_PART].decode(errors="ignore")
