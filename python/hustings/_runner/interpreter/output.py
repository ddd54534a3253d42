"""Sends what a call prints to the node, marked with the number of its run."""

from __future__ import annotations

import functools
import sys
from collections.abc import Callable
from typing import Any

from .. import messages

_MAX_CHARACTERS = messages.MAX_LINE // 4 - 16
"""So many always fit into one line to the node."""


def install() -> None:
    """Change the streams themselves, since libraries have kept references to them."""
    for number, stream in enumerate((sys.__stdout__, sys.__stderr__)):
        if stream is not None:
            vars(stream)["write"] = functools.partial(_write, number, stream.write)


def end_lines(call: Any) -> None:
    """Send the unfinished lines of a call."""
    if any(call.lines):
        for number, line in enumerate(call.lines):
            _send(call, number, line)


def _write(number: int, write: Callable[[str], int], text: str) -> int:
    call = messages.shared_call()
    if call is None or not isinstance(text, str):
        return write(text)
    *lines, rest = (call.lines[number] + text).split("\n")
    # A progress bar redraws its line.
    rest = rest[rest.rfind("\r", 0, -1) + 1 :]
    if len(rest) > messages.MAX_LINE:
        lines, rest = [*lines, rest], ""
    call.lines = (call.lines[0], rest) if number else (rest, call.lines[1])
    for line in lines:
        _send(call, number, line)
    return len(text)


def _send(call: Any, number: int, line: str) -> None:
    line = line.rstrip("\r").rpartition("\r")[2]
    most = 4 * _MAX_CHARACTERS if line.isascii() else _MAX_CHARACTERS
    for start in range(0, len(line), most):
        messages.say("C", str(call.seq), str(number), line[start : start + most])
