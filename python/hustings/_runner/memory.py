"""Maps memory that processes of one machine share: large parts of arguments."""

from __future__ import annotations

import functools
import mmap
import os
from collections.abc import Iterable
from typing import TypeVar

M = TypeVar("M", bound=mmap.mmap)

REUSED_BYTES = 8 << 20
"""Freed blocks of up to this size are used again by later tasks."""


def map_parts(places: Iterable[tuple[str, int]]) -> list[mmap.mmap]:
    """The parts of an attempt's arguments. What a task changes in them is copied first, so no other
    task sees it."""
    return [map_place(mmap.mmap, place, size, mmap.ACCESS_COPY) for place, size in places]


def map_arguments(place: str, size: int) -> mmap.mmap:
    """The encoded arguments of an attempt, as its node has them."""
    _reuse_large_blocks()
    return map_place(mmap.mmap, place, size, mmap.ACCESS_READ)


@functools.cache
def _reuse_large_blocks() -> None:
    """glibc keeps twice as much free memory as the largest block that was freed; see mallopt(3).
    Arguments and result together are more, so each task would pay for fresh pages."""
    bytes(REUSED_BYTES)


def map_place(kind: type[M], place: str, size: int, access: int) -> M:
    """The memory that a process has at ``place``."""
    descriptor = os.open(place, os.O_RDONLY | os.O_CLOEXEC)
    try:
        return kind(descriptor, size, access=access)
    finally:
        os.close(descriptor)
