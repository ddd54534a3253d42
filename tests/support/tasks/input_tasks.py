"""Tasks that take each other's values."""

from __future__ import annotations

import hustings as hs


@hs.task
def add(a: int, b: int) -> int:
    return a + b


@hs.task
def total(*values: int) -> int:
    return sum(values)


@hs.task
def make(size: int) -> bytes:
    return bytes(size)


@hs.task
def size(value: bytes) -> int:
    return len(value)


def four(a: int, b: int = 0, c: int = 0, d: int = 9) -> tuple[int, ...]:
    return a, b, c, d
