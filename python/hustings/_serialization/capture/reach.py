"""Finds the functions and classes of a script that an object can call, without pickling it."""

from __future__ import annotations

import gc
import sys
from collections.abc import Iterable
from types import CodeType, FrameType, FunctionType, ModuleType
from typing import Any

from ..._inspect.code import used_globals
from ..unpickling import script_globals


def globals_behind(values: Iterable[Any]) -> set[str]:
    """Returns the globals that are used by code of the script which these objects refer to."""

    names, waiting = script_globals(), list(values)
    found: set[str] = set()
    modules = [module for module in list(sys.modules.values()) if type(module) is ModuleType]
    seen = {id(names), id(sys.modules), *(id(vars(module)) for module in modules)}
    while waiting:
        value = waiting.pop()
        kind = type(value)
        if id(value) in seen or issubclass(kind, (ModuleType, CodeType, FrameType)):
            continue
        seen.add(id(value))
        if issubclass(kind, type):
            if value.__module__ != "__main__":
                continue
            found.add(value.__qualname__.partition(".")[0])
        elif kind is FunctionType and value.__globals__ is names:
            found.update(used_globals(value.__code__, value.__globals__))
        waiting.extend(gc.get_referents(value))
    return {x for x in found if x in names and not issubclass(type(names[x]), ModuleType)}
