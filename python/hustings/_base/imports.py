"""``asyncio``, imported when it is first used: it takes longer than the rest of a runner's start,
and a third of its memory, and most tasks never need it."""

from __future__ import annotations

import importlib
from typing import TYPE_CHECKING, Any


class _Lazy:
    """A proxy that imports its module on the first attribute access."""

    def __init__(self, name: str) -> None:
        self._name = name

    def __getattr__(self, attribute: str) -> Any:
        found = getattr(importlib.import_module(self._name), attribute)
        setattr(self, attribute, found)  # the next time it is found without this method
        return found


if TYPE_CHECKING:
    import asyncio as asyncio
else:
    asyncio = _Lazy("asyncio")
