"""Tasks with large arguments, for ``test_large_arguments``."""

from __future__ import annotations

import os
from pathlib import Path
from typing import Any

import numpy as np

import hustings as hs


@hs.task
def total(x: Any, i: int = 0) -> float:
    return float(x.sum()) + i


@hs.task
def overwrite(x: Any) -> float:
    x[:] = 7
    return float(x[0])


@hs.task
def mapped(*arrays: Any) -> list[tuple[str, int]]:
    """Behind each array the memory that it lies in, by name and inode."""
    found = []
    for array in arrays:
        at = array.__array_interface__["data"][0]
        for line in Path(f"/proc/{os.getpid()}/maps").read_text().splitlines():
            span, _, _, _, inode, *name = line.split(maxsplit=5)
            start, end = (int(part, 16) for part in span.split("-"))
            if start <= at < end:
                found.append((name[0] if name else "", int(inode)))
    return found


def make_frame(size: int = 300_000, seed: int = 1) -> Any:
    return np.random.default_rng(seed).random(size)
