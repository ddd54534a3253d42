"""Reads signatures and annotations, which from Python 3.14 on may fail to evaluate."""

from __future__ import annotations

import inspect
import sys
import typing
from typing import Any


def signature_of(fn: Any, *, follow_wrapped: bool = True) -> inspect.Signature:
    """Like ``inspect.signature``, but no annotation is evaluated."""
    if sys.version_info >= (3, 14):
        from annotationlib import Format

        return inspect.signature(fn, follow_wrapped=follow_wrapped, annotation_format=Format.STRING)
    else:
        return inspect.signature(fn, follow_wrapped=follow_wrapped)


def annotations_of(owner: Any) -> dict[str, Any]:
    """Returns the annotations of a function or class. Those that cannot be evaluated are text."""
    if sys.version_info >= (3, 14):
        from annotationlib import Format, get_annotations

        try:
            return get_annotations(owner)
        except Exception:
            known, texts = (
                get_annotations(owner, format=x) for x in (Format.FORWARDREF, Format.STRING)
            )
            return {
                k: texts[k] if isinstance(x, typing.ForwardRef) else x for k, x in known.items()
            }
    else:
        return dict(owner.__annotations__)
