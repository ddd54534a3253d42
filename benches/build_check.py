"""Keeps benchmarks from measuring the build of the demo."""

import sys


def require_optimised() -> None:
    """Exit unless this interpreter has an optimised build of hustings."""
    # Not at the top: the processes that measure peers import this file too.
    from hustings import _core

    # Earlier releases, which are measured for comparison, lack the attribute.
    if not getattr(_core, "OPTIMISED", True):
        sys.exit(
            f"{sys.executable} has a build of hustings that is not optimised; "
            "use `make bench`, or run `make optimised` first"
        )
