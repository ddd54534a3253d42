"""Tells a call of a shared runner about the programs that it starts."""

from __future__ import annotations

import functools
import subprocess
from typing import Any

from .. import messages


def install() -> None:
    """Replace ``Popen.__init__``."""
    init = subprocess.Popen.__init__

    @functools.wraps(init)
    def tracked(self: subprocess.Popen[Any], *args: Any, **kwargs: Any) -> None:
        init(self, *args, **kwargs)
        if (call := messages.shared_call()) is not None:
            call.note_program(self)

    subprocess.Popen.__init__ = tracked  # type: ignore[method-assign,assignment,unused-ignore]
