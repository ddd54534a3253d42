"""What nodes of ``test_registry`` register, and what clients would have them run instead."""

from __future__ import annotations

import os
from collections.abc import Iterator


def mail(text: str) -> int:
    return len(text)


def forged(text: str) -> str:
    return f"forged {text}"


def count(upto: int) -> Iterator[int]:
    yield from range(upto)


def where() -> int:
    return os.getpid()
