"""Simulates assignment and stealing on up to thousands of workers, with the core's own leader and
workers in virtual time."""

from __future__ import annotations

import math
import threading
from collections.abc import Callable, Iterable, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from typing import Any

from .. import _core
from .._base import ineffective, warning
from .._base.numbers import number, pair, plain, whole
from .._local.arguments import Position, check_position, cores
from ..config import Config, with_store
from ..errors import ConfigError
from ..history.events import EventLog
from .clusters import check_way
from .policies import Adapter, PlacementFn, StealFn, check_policy
from .repeating import Recipe
from .task_results import ClientRun, Stays, TaskRun, TaskSweep
from .variants import FixedArguments, Variant, check_seed, check_seeds, expand
from .workloads import Workload

MAX_WORKERS = 20_000
"""Workers of one run."""


class TaskSimulation(FixedArguments):
    """Tasks on simulated workers, ready to run.

    It runs the core's own leader (placing, stealing, leases, fencing), its replicated state and its
    workers, event by event under virtual time. Links, runners, a client and the log are simulated:
    an entry is committed after a drawn time, so no time goes into elections. A run of 64 workers
    and 4 000 tasks takes a fraction of a second; thousands of workers are possible. The same
    arguments and seed give the same run.

    Args:
        workers: How many, from 1 to 20 000, called ``w1``, ``w2`` and so on. One of them leads as
            well: the one nearest to the middle.
        workload: What there is to do, or a list with that of each client; ``None``: a thousand
            tasks of about 0.1 s.
        slots: Tasks a worker runs at once, from 1 to 1024.
        speeds: Given to the workers in turn, each from 0.01 to 100; 1 is usual.
        positions: Where each worker stands, in a list (see :func:`grid`) or by name; ``None``: all
            at one place.
        config: The settings; ``None``: ``Config.lan()``.
        seed: From 0 to 2**64 - 1.
        latency_s: Least and greatest seconds a word takes, one way, at most 10.
        commit_s: Least and greatest seconds until an entry of the log is committed.
        cpu_available: What every worker says of its CPU, its own tasks not counted, in [0, 1].
        churn: ``(mtbf_s, mttr_s)``: mean seconds until a worker dies, and until it is back; the
            leader's is spared. ``None``: none dies.
        leader_dies_at_s: When leaders die, in seconds after work began. Only the role ends, and
            its worker goes on. 20 ms later the worker with the next number leads, so
            ``assign_reach`` then counts from there.
        placement_fn: Replaces ``config.placement``: a function of ``(task, workers, rng)`` that
            returns one of the ``workers``. With ``None`` the task, and all behind it, wait at the
            leader until some worker changes. ``task`` is a :class:`SimulatedTask`, ``workers`` a
            list of each :class:`SimulatedWorker` that may get it, and ``rng`` a ``random.Random``
            with the seed of the run.
        steal_fn: Chooses the steals: a function of ``(thief, victims, refusals, rng)`` that returns
            one of the ``victims`` and the most tasks to take from it, or ``None`` to decline.
            ``victims`` are all workers within the reach of the idle ``thief``, also those without
            waiting tasks. ``refusals`` counts its attempts that brought nothing since it became
            idle.

    Raises:
        ConfigError: A value is out of bounds, or later a policy gives a wrong answer; the text
            names it.

    Example:
        >>> import hustings as hs
        >>> run = hs.TaskSimulation(8, workload=hs.Workload(tasks=80), seed=1).run()
        >>> run.finished, run.makespan_s >= run.bound_s
        (80, True)
    """

    def __init__(
        self,
        workers: int = 16,
        *,
        workload: Workload | Sequence[Workload] | None = None,
        slots: int = 1,
        speeds: Sequence[float] = (1.0,),
        positions: Sequence[tuple[float, float]] | Mapping[str, Position] | None = None,
        config: Config | None = None,
        seed: int = 0,
        latency_s: tuple[float, float] = (0.0002, 0.0006),
        commit_s: tuple[float, float] = (0.0005, 0.0015),
        cpu_available: float = 1.0,
        churn: tuple[float, float] | None = None,
        leader_dies_at_s: Iterable[float] = (),
        placement_fn: PlacementFn | None = None,
        steal_fn: StealFn | None = None,
    ) -> None:
        speeds = _listed("speeds", speeds)
        leader_dies_at_s = _listed("leader_dies_at_s", leader_dies_at_s)
        self._arguments = {name: x for name, x in locals().items() if name not in ("self", "seed")}
        check_policy("placement_fn", placement_fn)
        check_policy("steal_fn", steal_fn)
        workload = Workload() if workload is None else workload
        workloads = list(workload) if isinstance(workload, Sequence) else [workload]
        if not workloads or not all(isinstance(one, Workload) for one in workloads):
            raise ConfigError(f"workload={workload!r}: give a hustings.Workload, or a list of them")
        config = with_store(config, None)
        positions = plain(positions)
        unused = [] if positions or config.distances else [ineffective.ONE_PLACE]
        unused += [ineffective.ONE_CLIENT] if len(workloads) == 1 else []
        unused += [ineffective.OWN_PLACEMENT] if placement_fn else []
        unused += [ineffective.OWN_STEALS] if steal_fn else []
        config._warn_unused(ineffective.TASK_SIMULATION, *unused)
        if steal_fn and not config.resolved()["steal.per_task"]:
            ineffective.warn(["steal_fn"], ineffective.Rule("steal.per_task is 0", "steal_fn"))
        count = whole("workers", workers, 1, MAX_WORKERS)
        if isinstance(positions, Mapping):
            if unknown := positions.keys() - {f"w{i + 1}" for i in range(count)}:
                raise ConfigError(f"positions: no worker is called {unknown.pop()!r}")
            positions = [check_position(positions.get(f"w{i + 1}", 0)) for i in range(count)]
        given = [number(f"speeds[{i}]", speed, 0.01, 100.0) for i, speed in enumerate(speeds)]
        if not given:
            raise ConfigError("speeds: give at least one")
        places = [
            pair(f"positions[{i}]", at, -1e9, 1e9, "(x, y)") for i, at in enumerate(positions or ())
        ]
        if positions is not None and len(places) != count:
            raise ConfigError(f"positions: {len(places)} for {count} workers; give one each")
        self.workers: int
        self.workload: Workload | Sequence[Workload]
        self.config: Config
        vars(self).update(workers=count, workload=workload, config=config)
        self._workloads, self._policies = workloads, (placement_fn, steal_fn)
        self.seed = check_seed(seed)
        self._spec: dict[str, Any] = {
            "workers": count,
            "slots": whole("slots", slots, 1, 1_024),
            "speeds": given,
            "positions": places,
            "config": config.resolved(),
            "latency_s": check_way(latency_s),
            "commit_s": check_way(commit_s, "commit_s"),
            "cpu_available": number("cpu_available", cpu_available, 0.0, 1.0),
            "churn": None if churn is None else pair("churn", churn, 1e-3, 1e6, "(mtbf_s, mttr_s)"),
            "leader_dies_at_s": [
                number("leader_dies_at_s", at, 0.0, 1e6) for at in leader_dies_at_s
            ],
        }

    def run(self) -> TaskRun:
        """Runs it until every task has its outcome. Blocks until then, or until Ctrl-C."""
        seed = check_seed(self.seed)
        return _warn_of_failures([self._run_with_rows({}, seed)])[0]

    def sweep(
        self,
        seeds: Iterable[int],
        *,
        threads: int | None = None,
        settings: Mapping[str, Any] | None = None,
    ) -> TaskSweep:
        """Runs it once for every seed and setting, and returns the list of the runs. They have no
        events to draw; :meth:`TaskRun.rerun` repeats one with them.

        Args:
            seeds: A seed gives the same tasks in every setting with the same workload.
            threads: By default as many as there are cores, or one if a policy is a Python function.
            settings: Variants by their labels: a map that changes some of this class's arguments
                and settings, ``{"default": {}, "mine": {"steal_fn": mine}}``, or a ``Config``,
                which replaces all settings. Or lists of values by the name of an argument, a
                setting or a part of the workload,
                ``{"placement": ["random", "p2c"], "workload.rho": [0.5, 0.9]}``. All combinations
                run.
        """
        chosen = check_seeds(seeds)
        variants = [(self, Variant("", {}, {}))]
        if settings is not None:
            variants = [
                (TaskSimulation(**x.arguments), x) for x in expand(settings, self._arguments)
            ]
        if threads is None:
            threads = 1 if any(any(made._policies) for made, _ in variants) else cores()
        calls: list[Callable[[], TaskRun]] = []
        stop = threading.Event()
        for made, (label, values, _) in variants:
            labels = {"setting": label, "values": values}
            recipe = Recipe(partial(made._run_with_rows, labels))
            calls += [partial(made._run, seed, labels, recipe, stop) for seed in chosen]
        if whole("threads", threads, 1, 256) == 1:
            return _warn_of_failures(call() for call in calls)
        with ThreadPoolExecutor(threads) as pool:
            try:
                return _warn_of_failures(pool.map(lambda call: call(), calls))
            finally:
                stop.set()

    def _run_with_rows(self, labels: dict[str, Any], seed: int) -> TaskRun:
        return self._run(seed, labels, Recipe(partial(self._run_with_rows, labels)), None)

    def _run(
        self, seed: int, labels: dict[str, Any], recipe: Recipe, sweep_stop: threading.Event | None
    ) -> TaskRun:
        """A run of a sweep has no rows, and ends early when ``sweep_stop`` is set."""
        first, *others = (one._draw(seed, client) for client, one in enumerate(self._workloads))
        adapter = Adapter(*self._policies, seed, sweep_stop)
        drawn = {"workload": first, "others": others, "policies": adapter}
        result = _core.run_shop({**self._spec, **drawn, "seed": seed, "rows": sweep_stop is None})
        checked = result.pop("checked")
        flaws = ("lost", "double", "invented", "contradicting")
        names = [f"w{i + 1}" for i in range(self.workers)]
        places = self._spec["positions"] or [(0.0, 0.0)] * self.workers
        speeds = self._spec["speeds"]
        makespan = result.pop("makespan_s")
        return TaskRun(
            seed=seed,
            makespan_s=math.nan if makespan is None else makespan,
            stays=Stays(*result.pop("stays")),
            ideal=Stays(*result.pop("ideal")),
            idle=Stays(*result.pop("spell")),
            idle_spells=result.pop("spells"),
            flaws=sum(len(checked[flaw]) for flaw in flaws) + bool(result["unfairness"]),
            clients=[ClientRun(s, Stays(*stays), part) for s, stays, part in result.pop("clients")],
            wide_waits=Stays(*result.pop("wide_waits")),
            began_s=result.pop("began_us") / 1e6,
            positions=dict(zip(names, places, strict=True)),
            speeds={name: speeds[i % len(speeds)] for i, name in enumerate(names)},
            reach=(float(self.config.assign_reach or 0.0), float(self.config.steal.reach or 0.0)),
            # Only leaders write rows.
            events=EventLog(
                result.pop("rows"), {f"{i + 1:016x}": name for i, name in enumerate(names)}
            ),
            **result,
            **labels,
        )._repeated_by(recipe)

    def __repr__(self) -> str:
        return f"TaskSimulation({self.workers} workers, {self.workload}, seed={self.seed})"


def _warn_of_failures(runs: Iterable[TaskRun]) -> TaskSweep:
    sweep = TaskSweep(runs)
    if count := sum(run.failed + run.tasks - run.finished for run in sweep):
        warning.warn(
            f"{count} of {sum(run.tasks for run in sweep)} simulated tasks have failed or not "
            "finished, so the times are too low; see `failed` and `finished` of each run. A task "
            "fails when limits.crash_budget workers have died under it"
        )
    return sweep


def _listed(name: str, values: Iterable[float]) -> list[float]:
    if not isinstance(values, Iterable):
        raise ConfigError(f"{name}={values!r}: give a list, such as [{values!r}]")
    return list(values)


def grid(columns: int, rows: int, spacing: float = 1.0) -> list[tuple[float, float]]:
    """Positions of ``columns x rows`` workers, a row after the other, ``spacing`` apart."""
    whole("columns", columns, 1, MAX_WORKERS)
    whole("rows", rows, 1, MAX_WORKERS)
    step = number("spacing", spacing, 0.0, 1e9)
    return [(step * (i % columns), step * (i // columns)) for i in range(columns * rows)]
