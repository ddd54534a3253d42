"""Reports generators of arguments that behave differently when a map reads whole chunks of them."""

from __future__ import annotations

import contextlib
import threading
from collections.abc import Iterator
from typing import Any

from .._base.warning import say, warn
from ..tasks import Task

BLOCKED_S = 10.0


class SourceWatch:
    """Says each of its two findings once."""

    def __init__(self, task: Task[..., Any]) -> None:
        self._task, self._has_blocked, self._has_changed = task, False, False

    @contextlib.contextmanager
    def reading(self, *, has_unread: bool) -> Iterator[None]:
        """Watch the reading of several calls. ``has_unread``: results wait for it to end."""
        before = self._task.packer.pack((), {})[1]
        # The source stays in the caller's thread, which a database cursor may require.
        timer = threading.Timer(BLOCKED_S, self._report_blocked)
        if has_unread and not self._has_blocked:
            timer.start()
        try:
            yield
        finally:
            timer.cancel()
        if before is not None and not self._has_changed:
            self._has_changed = self._task.packer.pack((), {})[1] is not before
            if self._has_changed:
                warn(
                    f"map: a global of {self._task.name} changed while the arguments were read. "
                    'With chunksize="auto" earlier calls get the later value too; pass it as an '
                    "argument"
                )

    def _report_blocked(self) -> None:
        self._has_blocked = True
        say(
            f"map: results of {self._task.name} wait until the source gives more arguments. If it "
            'needs these results, leave out chunksize="auto", which reads many calls ahead'
        )
