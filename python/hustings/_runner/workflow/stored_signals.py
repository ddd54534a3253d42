"""The signals of runs from below ``stored_runs.EFFECTS_LEVEL``."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

from ..._serialization import typed

if TYPE_CHECKING:
    from .places import Place
    from .run import Run


def convert_signal(run: Run, place: Place, value: Any) -> Any:
    """A value that does not fit its ``type`` arrives as it is, unless a deploy is the cause."""
    if (built := typed.from_plain(value, expected := place.expected)) is not value:
        return built
    is_typed = value is not None and expected is not None and expected.hint() is not None
    if is_typed and not typed.fits(value, expected) and not run.refuse_signal(place):
        run.differ(
            f"{place.call.text} has got a {type(value).__name__} under other code, which does "
            f"not fit its type {typed.show_hint(expected)}"
        )
    return value
