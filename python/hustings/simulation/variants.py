"""Turns the ``settings=`` of a sweep into the arguments of one simulation each."""

from __future__ import annotations

import itertools
from collections.abc import Iterable, Mapping
from dataclasses import replace
from typing import Any, NamedTuple

from ..config import Config, ScoreWeights
from ..errors import ConfigError


class Variant(NamedTuple):
    """One setting of a sweep."""

    label: str
    values: dict[str, Any]
    """The values that it has from lists."""
    arguments: dict[str, Any]


def expand(settings: Mapping[str, Any], base: Mapping[str, Any]) -> list[Variant]:
    """Return each labelled setting with each combination of the values in lists."""
    if not isinstance(settings, Mapping) or not settings:
        raise ConfigError(
            f'settings={settings!r}: give a map, {{"plain": hs.Config.raft(), "mine": score_fn}} '
            'or {"score.cpu": [0, 0.5, 1]}'
        )
    lists = {name: list(given) for name, given in settings.items() if _is_list(given)}
    if empty := [name for name, values in lists.items() if not values]:
        raise ConfigError(f"settings[{empty[0]!r}]: give at least one value")
    labelled = {str(label): given for label, given in settings.items() if label not in lists}
    variants = []
    for label, given in (labelled or {"": {}}).items():
        for combination in itertools.product(*lists.values()):
            values = {name: _plain(x) for name, x in zip(lists, combination, strict=True)}
            words = [label, *(f"{name}={value}" for name, value in values.items())]
            arguments = _apply(base, {**_changes(label, given, base), **values})
            variants.append(Variant(", ".join(filter(None, words)), values, arguments))
    return variants


def _is_list(given: object) -> bool:
    return isinstance(given, Iterable) and not isinstance(given, (str, Mapping))


def _plain(value: Any) -> Any:
    """Return the number in one of NumPy's scalars."""
    return value.item() if getattr(value, "shape", None) == () else value


def _changes(label: str, given: object, base: Mapping[str, Any]) -> Mapping[str, Any]:
    if isinstance(given, Config):
        return {"config": given}
    if isinstance(given, ScoreWeights):
        config = base["config"] or Config()
        weights = {name: value for name, value in vars(given).items() if value is not None}
        return {"config": replace(config, score=replace(config.score, **weights)), "score_fn": None}
    if callable(given):
        return {"score_fn": given}
    if isinstance(given, Mapping):
        return given
    raise ConfigError(
        f"settings[{label!r}]={given!r}: give a Config, ScoreWeights, a score function, a map of "
        "arguments, or a list of values for that setting"
    )


def _apply(base: Mapping[str, Any], changes: Mapping[str, Any]) -> dict[str, Any]:
    arguments = {**base, **{name: value for name, value in changes.items() if name in base}}
    if settings := {name: value for name, value in changes.items() if name not in base}:
        arguments["config"] = (arguments["config"] or Config())._with(settings)
    return arguments
