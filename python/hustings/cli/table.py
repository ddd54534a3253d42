"""Tables that fit the terminal: long names are cut in the middle, and minor columns are left out.
Output to a pipe or a file is never cut."""

from __future__ import annotations

import bisect
import unicodedata
from collections.abc import Sequence

from .._inspect.names import in_one_line
from . import terminal

LEAST = 8
"""No column that may be cut becomes narrower."""
_CUT = ".."
_COLOURED = ("role", "state")
"""Columns whose words are shown in colour."""


def width_of(text: str) -> int:
    """How many columns a terminal needs for ``text``."""
    return sum(
        0 if unicodedata.combining(sign) else 2 if unicodedata.east_asian_width(sign) in "WF" else 1
        for sign in text
    )


def shorten(text: str, room: int) -> str:
    """``text`` in ``room`` columns. It is cut in the middle: the names of a set differ at their
    ends."""
    if width_of(text) <= room:
        return text

    def cut(kept: int) -> str:
        return text[: kept - kept // 2] + _CUT + text[len(text) - kept // 2 :]

    return cut(bisect.bisect_right(range(1, len(text)), room, key=lambda x: width_of(cut(x))))


def fit(text: str, used: int = 0) -> str:
    """``text`` shortened to the rest of a terminal's line, of which ``used`` columns are taken."""
    room = terminal.width()
    return text if room is None else shorten(text, max(LEAST, room - used))


def lay_out(
    header: Sequence[str],
    rows: Sequence[Sequence[object]],
    *,
    right: Sequence[str] = (),
    cut: Sequence[str] = (),
    optional: Sequence[str] = (),
) -> list[str]:
    """The lines of a table.

    Args:
        header: Names of the columns.
        rows: Their cells.
        right: Columns of figures, which end below each other.
        cut: Columns that may be cut where the table is too wide, the widest first.
        optional: Columns that are left out, in this order, where cutting is not enough.
    """
    body = [
        {name: in_one_line(str(cell)) for name, cell in zip(header, row, strict=True)}
        for row in rows
    ]
    wide = {name: max(map(width_of, [name, *(row[name] for row in body)])) for name in header}
    if (room := terminal.width()) is not None:
        wide = _narrow(wide, room, cut, optional)

    def format_cell(name: str, text: str, is_header: bool) -> str:
        text = shorten(text, wide[name])
        padding = " " * (wide[name] - width_of(text))
        if is_header:
            text = terminal.paint(text, "bold")
        elif name in _COLOURED:
            text = terminal.paint_state(text)
        return padding + text if name in right else text + padding

    lines = [[format_cell(name, name, True) for name in wide]]
    lines += [[format_cell(name, row[name], False) for name in wide] for row in body]
    return ["  ".join(line).rstrip() for line in lines]


def _narrow(
    needed: dict[str, int], room: int, cut: Sequence[str], optional: Sequence[str]
) -> dict[str, int]:
    """Return the widths of the columns that remain in ``room`` columns of a terminal."""
    wide = dict(needed)
    while sum(wide.values()) + 2 * (len(wide) - 1) > room:
        if can_shrink := [name for name in wide if name in cut and wide[name] > LEAST]:
            wide[max(can_shrink, key=wide.__getitem__)] -= 1
        elif optional:
            # From the full widths again: the others may use the room of the column that goes.
            rest = {name: width for name, width in needed.items() if name != optional[0]}
            return _narrow(rest, room, cut, optional[1:])
        else:
            break
    return wide
