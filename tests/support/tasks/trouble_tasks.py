"""Tasks that fail in different ways, imported by nodes by name."""

from __future__ import annotations

import os

import hustings as hs


@hs.task
def resize(number: int, repaired: str) -> int:
    """Fails until ``repaired`` exists, and prints before."""
    print(f"looks at image {number}")
    if not os.path.exists(repaired):
        raise ValueError(f"image {number} is broken: <img src=x onerror=alert(1)>\nits second line")
    return number


@hs.task(timeout=0.3)
def wait_for_ever(path: str) -> None:
    """Takes longer than it may."""
    while not os.path.exists(path):
        pass


@hs.task
def charge(token: str) -> None:
    """Says a secret when it fails."""
    print(f"charges {token}")
    raise PermissionError(f"{token} was refused")
