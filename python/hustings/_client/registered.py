"""Functions of a script that nodes of this process have registered, by value."""

from __future__ import annotations

import weakref
from collections.abc import Callable
from typing import TYPE_CHECKING, Any

from .._base.warning import warn

if TYPE_CHECKING:
    from .._serialization.capture.script import FunctionSnapshot

_by_function: weakref.WeakValueDictionary[int, Registration] = weakref.WeakValueDictionary()


class Registration:
    """The name and the copy of a function. It counts for as long as a node keeps it."""

    def __init__(self, fn: Callable[..., Any], name: str, copy: FunctionSnapshot) -> None:
        self.name = name
        self._fn, self._copy = fn, copy  # the function must live, since its id is the key
        self._has_warned = False
        _by_function[id(fn)] = self

    def warn_if_changed(self) -> None:
        """Warn once if the nodes run something other than what the script has now."""
        if not self._has_warned and not self._copy.is_current():
            self._has_warned = True
            warn(
                f"{self.name!r} runs with its globals as they were when it was registered, and the "
                "script has changed or defined one since; register it again, or pass the value as "
                "an argument"
            )


def registration_of(fn: Callable[..., Any]) -> Registration | None:
    """Return the last registration of a function, if there is one."""
    return _by_function.get(id(fn))
