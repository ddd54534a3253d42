"""Lets the result of a simulation run that simulation again."""

from __future__ import annotations

import pickle
from collections.abc import Callable
from typing import Any, TypeVar

from ..errors import HustingsError

R = TypeVar("R", bound="Repeatable")


class Recipe:
    """Runs one setting of a simulation with a seed. The runs of a sweep share it.

    It is pickled as bytes that are read only for a run. So saved figures can be loaded even where
    the user's functions cannot.
    """

    def __init__(self, run: Callable[[int], Any] | bytes) -> None:
        self._run = run

    def run(self, seed: int) -> Any:
        """Raises ``HustingsError`` if the simulation could not be saved or loaded."""
        if isinstance(self._run, bytes):
            try:
                self._run = pickle.loads(self._run)
            except Exception as error:
                raise HustingsError(
                    "the functions of this result's simulation could not be saved or loaded; make "
                    "the simulation again with the result's seed, and run it"
                ) from error
        assert callable(self._run)
        return self._run(seed)

    def __reduce__(self) -> tuple[Any, ...]:
        import cloudpickle  # type: ignore[import-untyped,unused-ignore]

        try:
            saved = self._run if isinstance(self._run, bytes) else cloudpickle.dumps(self._run)
        except Exception:  # a user's function may refer to anything
            saved = b""
        return Recipe, (saved,)


class Repeatable:
    """The recipe is no field, so that a result stays plain data."""

    def _repeated_by(self: R, recipe: Recipe) -> R:
        vars(self)["_recipe"] = recipe
        return self

    def _repeat(self, seed: int, *figures: str) -> Any:
        """Run again. Raises ``HustingsError`` if one of these attributes comes out differently."""
        recipe = vars(self).get("_recipe") or Recipe(b"")
        again = recipe.run(seed)
        if any(getattr(again, name) != getattr(self, name) for name in figures):
            raise HustingsError(
                "the run did not repeat itself: a function that was given to the simulation must "
                "depend only on its arguments, and draw random numbers only from its `rng`"
            )
        return again
