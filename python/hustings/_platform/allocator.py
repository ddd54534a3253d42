"""Makes the C library reuse the memory of large arguments and results."""

import functools

REUSED_BYTES = 8 << 20
"""Freed blocks of up to this size are used again by later tasks."""


@functools.cache
def reuse_large_blocks() -> None:
    """glibc keeps twice as much free memory as the largest block that was freed; see mallopt(3).
    Arguments and result together are more, so each task would pay for fresh pages."""
    bytes(REUSED_BYTES)
