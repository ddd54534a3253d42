"""Orders the names of nodes: in lists, and in the palette of pictures and pages."""

from __future__ import annotations

import re


def natural_order(name: str) -> list[tuple[int, int, str]]:
    """Sorts ``n2`` before ``n10``."""
    parts = re.split(r"(\d+)", name)
    return [(1, int(part), "") if part.isdigit() else (0, 0, part) for part in parts]


def number_of(name: str) -> int:
    """Return a name's place among 8 hues in 4 tones. ``colourOf`` in ``view.js`` computes the same,
    so that a node has one colour everywhere, whoever else is in the picture."""
    stem = name.rstrip("0123456789")
    mixed = 0
    if stem != "n":
        mixed = 2_166_136_261
        for byte in stem.encode(errors="replace"):
            mixed = (mixed ^ byte) * 16_777_619 % 2**32
    return (mixed + int(name[len(stem) :][-6:] or 1) - 1) % 32
