"""Turns the seeds and the ``settings=`` of a sweep into the arguments of one simulation each."""

from __future__ import annotations

import itertools
from collections.abc import Iterable, Mapping
from dataclasses import fields, replace
from typing import TYPE_CHECKING, Any, NamedTuple

from .._base.numbers import plain, whole
from .._base.random_failures import MAX_SEED
from ..config import Config, ScoreWeights, _knob_names
from ..errors import ConfigError, did_you_mean
from .workloads import Workload

MAX_LABEL = 40
"""A value with a longer text is labelled by its index."""
_EXAMPLES = {
    True: '{"plain": hs.Config.raft(), "mine": score_fn} or {"score.cpu": [0, 0.5, 1]}',
    False: '{"default": {}, "mine": {"steal_fn": mine}} or {"workload.rho": [0.5, 0.9]}',
}
"""By whether the simulation has elections."""
_WORKLOAD = [field.name for field in fields(Workload)]


class FixedArguments:
    """Refuses assignments such as ``simulation.workers = 2``, which would have no effect."""

    _arguments: dict[str, Any]

    if not TYPE_CHECKING:  # type checkers would accept any assignment

        def __setattr__(self, name, value):
            if name in vars(self).get("_arguments", ()):
                raise AttributeError(
                    f"{name} cannot be assigned: make a new {type(self).__name__}, or compare "
                    f'values with sweep(seeds, settings={{"{name}": [...]}})'
                )
            super().__setattr__(name, value)


class Variant(NamedTuple):
    """One setting of a sweep."""

    label: str
    values: dict[str, Any]
    """The values that it has from lists."""
    arguments: dict[str, Any]


def check_seed(seed: object) -> int:
    """Return the seed of a run."""
    return whole("seed", seed, 0, MAX_SEED)


def check_seeds(seeds: Iterable[int]) -> list[int]:
    """Return the seeds of a sweep as a list."""
    if not isinstance(seeds, Iterable):
        raise ConfigError(f"seeds={seeds!r}: give several, such as range({seeds!r})")
    chosen = [check_seed(seed) for seed in seeds]
    if not chosen:
        raise ConfigError("seeds: give at least one")
    return chosen


def expand(settings: Mapping[str, Any], base: Mapping[str, Any]) -> list[Variant]:
    """Return each labelled setting with each combination of the values in lists."""
    if not isinstance(settings, Mapping) or not settings:
        raise ConfigError(f"settings={settings!r}: give a map, {_EXAMPLES['score_fn' in base]}")
    lists = {name: [*map(plain, given)] for name, given in settings.items() if _is_list(given)}
    if empty := [name for name, values in lists.items() if not values]:
        raise ConfigError(f"settings[{empty[0]!r}]: give at least one value")
    labelled = {str(label): given for label, given in settings.items() if label not in lists}
    choices = [[*zip(_words(name, x), x, strict=True)] for name, x in lists.items()]
    variants = []
    for label, given in (labelled or {"": {}}).items():
        for combination in itertools.product(*choices):
            values = {name: x for name, (_, x) in zip(lists, combination, strict=True)}
            words = [label, *(word for word, _ in combination)]
            arguments = _apply(base, {**_changes(label, given, base), **values})
            variants.append(Variant(", ".join(filter(None, words)), values, arguments))
    return variants


def _is_list(given: object) -> bool:
    return isinstance(given, Iterable) and not isinstance(given, (str, Mapping))


def _words(name: str, values: list[Any]) -> list[str]:
    """Return a short and distinct label for each value."""
    short = [x.profile if isinstance(x, Config) else getattr(x, "__name__", x) for x in values]
    texts = [str(x) for x in short]
    is_clear = len(set(texts)) == len(texts) and max(map(len, texts)) <= MAX_LABEL
    return [f"{name}={text}" if is_clear else f"{name}[{i}]" for i, text in enumerate(texts)]


def _changes(label: str, given: object, base: Mapping[str, Any]) -> Mapping[str, Any]:
    if isinstance(given, Config):
        return {"config": given}
    if isinstance(given, Mapping):
        return given
    if "score_fn" not in base:
        raise ConfigError(
            f"settings[{label!r}]={given!r}: give a Config, a map of arguments, or a list of "
            f"values for that setting, as in {_EXAMPLES[False]}"
        )
    if isinstance(given, ScoreWeights):
        config = base["config"] or Config()
        weights = {f"score.{name}": x for name, x in vars(given).items() if x is not None}
        return {"config": config._with(weights), "score_fn": None}
    if callable(given):
        return {"score_fn": given}
    raise ConfigError(
        f"settings[{label!r}]={given!r}: give a Config, ScoreWeights, a score function, a map of "
        "arguments, or a list of values for that setting"
    )


def _apply(base: Mapping[str, Any], changes: Mapping[str, Any]) -> dict[str, Any]:
    arguments = {**base, **{name: value for name, value in changes.items() if name in base}}
    # A Config that is compared with the others must meet the same failures.
    faults = "failures" in base and base["config"] and base["config"].faults
    if faults and not (arguments["config"] and arguments["config"].faults):
        arguments["failures"] = arguments["failures"] or faults
    settings = {name: value for name, value in changes.items() if name not in base}
    for name in [x for x in settings if str(x).startswith("workload.") and "workload" in base]:
        part = name.removeprefix("workload.")
        arguments["workload"] = _changed(arguments["workload"], part, settings.pop(name))
    for name in settings:
        if name not in (known := [*base, *_knob_names(), "profile"]):
            is_part = "workload" in base and name in _WORKLOAD
            hint = f"; did you mean 'workload.{name}'?" if is_part else ""
            raise ConfigError(f"{name!r} is no setting{hint or did_you_mean(str(name), known)}")
    if settings:
        arguments["config"] = (arguments["config"] or Config())._with(settings)
    return arguments


def _changed(workload: Any, name: str, value: object) -> Any:
    """Return the workload, or that of each client, with another value."""
    if isinstance(workload, (list, tuple)):
        return [_changed(one, name, value) for one in workload]
    if name not in _WORKLOAD:
        raise ConfigError(f"a Workload has no {name!r}{did_you_mean(name, _WORKLOAD)}")
    change: dict[str, Any] = {name: value}
    return replace(workload or Workload(), **change)
