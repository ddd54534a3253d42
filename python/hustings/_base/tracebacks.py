"""Reads tracebacks that come as text from another process."""

from __future__ import annotations

import linecache
import re
import sys
from contextlib import suppress
from types import TracebackType

_PLACE = r'(?m)^([ |]*)File "(.*)", line (\d+), in (.*)\n'
_LINK = r"\n    (?:The above exception was the direct|During handling of the above) .*"
_MEMBER = r"\n +\+[-+]+ \d+ -+"
_BARS = r"(?m)^ +\| "
_ERROR = r"(?m)^    ([\w.<>]+)(?:: (.*))?$"
_OURS = r"[/\\]hustings[/\\](_|context\.py)"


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
    """Return an exception with this class, message, frames and causes. Nothing is imported or
    unpickled."""
    text, *members = (re.sub(_BARS, "    ", part) for part in re.split(_MEMBER, text))
    *earlier, last = re.split(_LINK, text)
    earlier += members[::-1]  # the members of a group become its causes
    chain = [(type_name, message, re.findall(_PLACE, last))]
    for part in reversed(earlier):
        if found := re.search(_ERROR, re.split(_PLACE, part)[-1]):
            name = found[1] if "." in found[1] else f"builtins.{found[1]}"
            chain.append((name, found[2] or "", re.findall(_PLACE, part)))
    # The exception of a step or a child is raised again by its caller, with its text as a cause.
    merged: dict[tuple[str, str], tuple[BaseException, list[tuple[str, ...]]]] = {}
    for name, words, places in chain:
        key = name.rpartition(".")[2], words.partition("\n")[0]
        merged.setdefault(key, (_instance(name, words), []))[1].extend(places)
    cause = None
    for error, places in reversed(merged.values()):
        BaseException.__setattr__(error, "__cause__", cause)
        cause = error.with_traceback(_traceback(places))
    return error


def _traceback(places: list[tuple[str, ...]]) -> TracebackType | None:
    trace, code = None, compile("frame()", "", "eval")
    names = {"frame": sys._getframe, "__name__": None}  # without a name, Sentry reads no source
    for _, file, line, function in reversed([x for x in places if not re.search(_OURS, x[1])]):
        with suppress(ValueError, OverflowError):
            # Python makes a frame only by running code.
            named = code.replace(co_filename=file, co_name=function, co_firstlineno=int(line))
            trace = TracebackType(trace, eval(named, names, {}), -1, int(line))
    return trace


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
