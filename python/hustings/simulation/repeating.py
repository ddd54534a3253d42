"""Lets the result of a simulation run that simulation again."""

from __future__ import annotations

import pickle
from collections.abc import Callable
from typing import Any, TypeVar

from ..errors import HustingsError

R = TypeVar("R", bound="Repeatable")


class Repeatable:
    """The call that repeats a run is no field, so that a result stays plain data."""

    def _repeated_by(self: R, call: Callable[[], Any]) -> R:
        vars(self)["_call"] = call
        return self

    def _repeat(self, *figures: str) -> Any:
        """Run again. Raises ``HustingsError`` if one of these attributes comes out differently."""
        if "_call" not in vars(self):
            raise HustingsError(
                "this result has lost its simulation, as pickle cannot save a lambda or a local "
                "function; make the simulation again with the result's seed, and run it"
            )
        again = vars(self)["_call"]()
        if any(getattr(again, name) != getattr(self, name) for name in figures):
            raise HustingsError(
                "the run did not repeat itself: a function that was given to the simulation must "
                "depend only on its arguments, and draw random numbers only from its `rng`"
            )
        return again

    def __getstate__(self) -> dict[str, Any]:
        state = dict(vars(self))
        try:
            pickle.dumps(state.get("_call"))
        except (pickle.PicklingError, AttributeError, TypeError):
            del state["_call"]
        return state
