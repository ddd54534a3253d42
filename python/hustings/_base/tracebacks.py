"""Reads tracebacks that come as text from another process."""

from __future__ import annotations

import linecache
import re
import sys
from contextlib import suppress
from types import TracebackType

_PLACE = r'(?m)^([ |]*)File "(.*)", line (\d+), in (.*)\n'


def known_source(file: str, line: int) -> str:
    """Return a line that this process knows without a file, such as one of a notebook's cell."""
    entry = linecache.cache.get(file, ())
    is_known = len(entry) == 4 and entry[1] is None  # files have their time there
    return linecache.getline(file, line).strip() if is_known else ""


def with_source(text: str) -> str:
    """Add the source to the frames of a traceback that lack it."""

    def complete(place: re.Match[str]) -> str:
        indent, source = f"{place[1]}  ", known_source(place[2], int(place[3]))
        lacks_it = source and not text.startswith(indent, place.end())
        return f"{place[0]}{indent}{source}\n" if lacks_it else place[0]

    return re.sub(_PLACE, complete, text)


def exception_for_log(type_name: str, message: str, text: str) -> BaseException:
    """Return an exception with this class, message and frames. Nothing is imported or unpickled."""
    trace = None
    last = text.rpartition("\n    Traceback (most recent call last):")[2]
    code = compile("frame()", "", "eval")
    for _, file, line, function in reversed(re.findall(_PLACE, last)):
        with suppress(ValueError, OverflowError):
            # Python makes a frame only by running code.
            named = code.replace(co_filename=file, co_name=function, co_firstlineno=int(line))
            trace = TracebackType(trace, eval(named, {"frame": sys._getframe}, {}), -1, int(line))
    return _instance(type_name, message).with_traceback(trace)


def _instance(type_name: str, message: str) -> BaseException:
    import ast

    module, _, name = type_name.rpartition(".")
    known = getattr(sys.modules.get(module), "__dict__", {}).get(name)
    if isinstance(known, type) and issubclass(known, Exception):
        with suppress(Exception):
            error = known.__new__(known)
            error.args = (ast.literal_eval(message) if known is KeyError else message,)
            if str(error) == message:
                return error
    substitute: type[Exception] = type(name, (Exception,), {"__module__": module})
    return substitute(message)


def add_note(error: BaseException, text: str) -> None:
    """Add a note. Python 3.10 does not show it, but pytest and IPython do."""
    with suppress(Exception):  # its class may refuse attributes
        vars(error).setdefault("__notes__", []).append(text)
