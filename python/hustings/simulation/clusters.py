"""Simulated clusters: the real election in virtual time, repeatable by its seed."""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import asdict
from functools import partial
from typing import Any

from .. import _core
from .._base import ineffective, warning
from .._base.numbers import number, pair, whole
from .._base.random_failures import RandomFailures
from .._base.stored_names import restore_class_names
from .._local.arguments import PerNode, Position, check_position, cores, per_node
from .._local.scoring import ScoreFn, check_score_fn
from ..config import Config, with_store
from ..errors import ConfigError, did_you_mean
from ..history.events import EventLog
from ..loads import LoadsArgument, constant, resolve
from .repeating import Recipe
from .results import (
    LeaderChange,
    Run,
    SimulationResult,
    TaskFigures,
    UnfinishedElection,
    Violation,
    call_native,
)
from .sweeps import Sweep
from .variants import FixedArguments, check_seed, check_seeds, expand

MAX_NODES = 9
"""Nodes of one simulation; all of them vote."""
MAX_WORKERS = 64
"""Nodes of one simulation that only work."""
MAX_SECONDS = 366 * 86_400.0
"""Virtual seconds of one run."""

Way = tuple[float, float]
"""Least and greatest seconds of a message, one way."""
NEIGHBOURS: Way = (0.0002, 0.0006)
"""Between machines side by side."""

Step = tuple[Any, ...]
"""``(seconds, action, *arguments)``."""

_ACTIONS: dict[str, tuple[int, int]] = {
    "kill": (1, 1),
    "restart": (1, 1),
    "freeze": (1, 1),
    "resume": (1, 1),
    "isolate": (1, 1),
    "reconnect": (1, 1),
    "campaign": (1, 1),
    "lag": (1, 1),
    "firewall": (1, 1),
    "narrow": (1, 1),
    "partition": (2, MAX_NODES),
    "cut": (2, 2),
    "delay": (3, 4),
    "drop": (3, 3),
    "clock_rate": (2, 2),
    "handover": (0, 1),
    "unseat": (1, 1),
    "seat": (1, 1),
    "power_cut": (0, 1),
    "rot": (1, 1),
    "full": (1, 1),
    "sync_error": (1, 1),
    "slow_disk": (2, 2),
    "hung_disk": (1, 1),
    "rollback": (2, 2),
    "suspend": (1, 1),
    "heal": (0, 0),
}
"""Every action of a script and how many arguments it takes; the words are those of ``Cluster``."""


class Simulation(FixedArguments):
    """A simulated cluster, ready to run.

    It runs the very code that real nodes run for their elections (measuring, ranking, suspicion,
    poll, openraft) and for their tasks (placing, stealing, leases, fencing, retention) over an
    in-memory network under virtual time. What a task computes is not simulated: attempts take a
    while and return, raise or die by chance. The same arguments and seed give the same run, to the
    last message.

    Args:
        nodes: How many, from 1 to 9; all of them vote. They are called ``n1``, ``n2`` and so on.
        seed: From 0 to 2**64 - 1.
        idle: As for ``Cluster.local``; ``None``: the same for every node.
        positions: Where the voters and then the workers stand, in a list or by name. They limit
            whom the leader assigns tasks to, and who steals from whom.
        config: The settings of every node; ``None``: ``Config.lan()``.
        latency_s: Least and greatest time of a message, one way, in seconds; at most 10. Or a
            mapping of pairs of nodes to that, ``{("n1", "n2"): (0.04, 0.045)}``: it counts both
            ways unless both are given, and pairs that are missing are neighbours.
        loss: The share of messages the network loses, from 0 to 0.5. They come late: TCP sends them
            again.
        writes_per_s: Entries a client writes, from 0 to 10 000 a second.
        reads_per_s: Linearizable reads a client makes, likewise.
        script: Timed steps, ``(seconds, action, *arguments)``, named like ``Cluster``'s methods:
            ``(5, "kill", "leader")``, ``(8, "restart", "n1")``,
            ``(9, "partition", ["n1", "n2"], ["n3", "n4", "n5"])``, ``(12, "heal")``. Where a node
            is meant, ``"leader"`` is the current leader, ``"best"`` the best-ranked other one, and
            ``"follower"`` a random one that does not lag. To restart, resume or reconnect
            ``"leader"`` means the one that was killed, frozen or isolated last.
        failures: Random failures; ``None``: those of ``config.faults``.
        workers: Nodes that only work, from 0 to 64, called ``w1``, ``w2`` and so on.
        tasks_per_s: Tasks that three clients submit together, from 0 to 10 000 a second. They retry
            under the same id, follow, acknowledge, cancel, and submit some ids again.
        task_s: Mean seconds an attempt takes, from 0.001 to 3600.
        disk: ``True``: a node that comes back finds its log again. ``False``: it comes back empty,
            under a new id, and replaces its old voter; if a majority has come back empty, the
            cluster is continued from its latest log. ``"simulated"``: voters
            use the real storage on simulated disks, which may lose what was not synced, tear, rot,
            fill up, fail and be slow.
        heal: Repair everything at the end and require that the cluster serves again.
        bug: A rule that is broken on purpose, by name; for tests of the promises.
        score_fn: Replaces the formula of the score: a function from a :class:`NodeLoad` to a number
            from 0 to 1. If it raises, hangs or returns something else, the run raises.

    Raises:
        ConfigError: A value is out of bounds; the text names it.

    Example:
        >>> import hustings as hs
        >>> run = hs.Simulation(5, seed=42, script=[(5, "kill", "leader")]).run(seconds=10)
        >>> [change.cause for change in run.changes]
        ['founding', 'failover']
    """

    def __init__(
        self,
        nodes: int = 5,
        *,
        seed: int = 0,
        idle: LoadsArgument | None = None,
        positions: PerNode[Position] | None = None,
        config: Config | None = None,
        latency_s: Way | Mapping[tuple[str, str], Way] = NEIGHBOURS,
        loss: float = 0.0,
        writes_per_s: float = 20.0,
        reads_per_s: float = 0.0,
        script: Iterable[Step] = (),
        failures: RandomFailures | None = None,
        workers: int = 0,
        tasks_per_s: float = 0.0,
        task_s: float = 0.2,
        disk: bool | str = True,
        heal: bool = True,
        bug: str | None = None,
        score_fn: ScoreFn | None = None,
    ) -> None:
        nodes, script = whole("nodes", nodes, 1, MAX_NODES), list(script)
        self._arguments = {name: x for name, x in locals().items() if name not in ("self", "seed")}
        config = with_store(config, None)
        if failures is not None and not isinstance(failures, RandomFailures):
            raise ConfigError(f"failures={failures!r}: give a hustings.RandomFailures")
        if disk not in (True, False, "simulated"):
            raise ConfigError(f'disk={disk!r}: give True, False or "simulated"')
        failures = failures or config.faults
        unused = [ineffective.SIMULATION] if tasks_per_s or workers else [ineffective.NO_TASKS]
        unused += [] if config.distances or positions is not None else [ineffective.ONE_PLACE]
        unused.append(ineffective.NO_SCRIPTS)
        if config.faults is not None and failures != config.faults:
            unused.append(ineffective.Rule("failures= replaces it", "faults"))
        config._warn_unused(*unused, has_score_fn=check_score_fn(score_fn) is not None)
        self.nodes: int
        vars(self).update(nodes=nodes)
        self.seed = check_seed(seed)
        names = [f"n{i + 1}" for i in range(nodes)]
        workers = whole("workers", workers, 0, MAX_WORKERS)
        everybody = [*names, *(f"w{i + 1}" for i in range(workers))]
        given = resolve(constant() if idle is None else idle, names)
        if any(load is None or load["kind"] == "measured" for load in given):
            raise ConfigError("idle: give one for every node; a simulated node cannot measure")
        places = map(check_position, per_node("positions", positions, everybody, (0.0, 0.0)))
        self._spec: dict[str, Any] = {
            "positions": dict(zip(everybody, places, strict=True)),
            "nodes": nodes,
            "seconds": 0.0,
            "loads": given,
            "score_fn": score_fn,
            "config": config.resolved() | {"external_store": ""},
            "latency_s": NEIGHBOURS if isinstance(latency_s, Mapping) else check_way(latency_s),
            "ways_s": _ways(latency_s, names) if isinstance(latency_s, Mapping) else [],
            "loss": number("loss", loss, 0.0, 0.5),
            "writes_per_s": number("writes_per_s", writes_per_s, 0.0, 10_000.0),
            "reads_per_s": number("reads_per_s", reads_per_s, 0.0, 10_000.0),
            "script": [_step(step, everybody) for step in script],
            "failures": None if failures is None else asdict(failures),
            "workers": workers,
            "tasks_per_s": number("tasks_per_s", tasks_per_s, 0.0, 10_000.0),
            "task_s": number("task_s", task_s, 1e-3, 3_600.0),
            "disk": bool(disk),
            "storage": isinstance(disk, str),
            "heal": bool(heal),
            "bug": bug,
            "stop_at_violation": bug is not None,
            "recorded_s": [],
            "sampled_s": [],
        }

    def run(self, *, seconds: float = 60.0) -> Run:
        """Runs it for ``seconds`` of virtual time, at most a year. Blocks until then, or until
        Ctrl-C; a minute of five idle nodes takes well under a second."""
        spec = self._spec_for(seconds)
        result = call_native(_core.run_simulation, spec)
        _warn_of_skipped([result])
        return _as_run(spec, result, {})

    def sweep(
        self,
        seeds: Iterable[int],
        *,
        seconds: float = 60.0,
        threads: int | None = None,
        settings: Mapping[str, Any] | None = None,
    ) -> Sweep:
        """Runs it once for every seed and setting. Blocks until then, or until Ctrl-C. The runs
        have no events; :meth:`SimulationResult.rerun` repeats one with them.

        Args:
            seeds: Each also seeds the random failures of its run.
            seconds: Virtual time of each run.
            threads: By default as many as there are cores.
            settings: Variants by their labels: a ``Config``, ``ScoreWeights``, a score function, or
                a map of this class's arguments and settings. Or lists of values by the name of an
                argument or setting, ``{"score.cpu": [0, 0.5, 1], "loss": [0, 0.01]}``. All
                combinations run.
        """
        chosen = check_seeds(seeds)
        variants: list[tuple[Simulation, dict[str, Any]]] = [(self, {})]
        if settings is not None:
            variants = [
                (Simulation(**arguments), {"setting": label, "values": values})
                for label, values, arguments in expand(settings, self._arguments)
            ]
        threads = cores() if threads is None else threads
        outcomes = []
        for simulation, labels in variants:
            spec = simulation._spec_for(seconds)
            spec["failures"] = spec["failures"] and {**spec["failures"], "seed": None}
            results = call_native(_core.run_sweep, spec, chosen, threads)
            _warn_of_skipped(results)
            recipe = Recipe(partial(_rerun, spec, labels))
            for seed, result in zip(chosen, results, strict=True):
                outcome = SimulationResult(**_outcome(seed, simulation.nodes, result), **labels)
                outcomes.append(outcome._repeated_by(recipe))
        return Sweep(outcomes)

    def _spec_for(self, seconds: float) -> dict[str, Any]:
        seconds = number("seconds", seconds, 1e-3, MAX_SECONDS)
        steps = self._spec["script"]
        if steps and min(at for at, *_ in steps) > seconds:
            warning.warn(f"script has no effect: its first step comes after seconds={seconds:g}")
        return {**self._spec, "seconds": seconds, "seed": check_seed(self.seed)}

    def __setstate__(self, state: dict[str, Any]) -> None:
        # Stored pickles may have `loads` for `idle`, and "imagined" for "simulated".
        arguments = dict(state.get("_arguments", {}))
        if "loads" in arguments:
            arguments["idle"] = arguments.pop("loads")
        if arguments.get("disk") == "imagined":
            arguments["disk"] = "simulated"
        vars(self).update(state, _arguments=arguments)

    def __repr__(self) -> str:
        return f"Simulation({self.nodes} nodes, seed={self.seed})"


def _as_run(spec: Mapping[str, Any], result: Mapping[str, Any], labels: dict[str, Any]) -> Run:
    return Run(
        **_outcome(spec["seed"], spec["nodes"], result),
        **labels,
        events=EventLog(result["rows"]),
        task_rows=result["task_rows"],
        positions=dict(spec["positions"]),
        reach=(float(spec["config"]["assign_reach"]), float(spec["config"]["steal.reach"])),
        _spec=spec,
    )._repeated_by(Recipe(partial(_rerun, spec, labels)))


def _rerun(spec: Mapping[str, Any], labels: dict[str, Any], seed: int) -> Run:
    spec = {**spec, "seed": seed}
    return _as_run(spec, call_native(_core.run_simulation, spec), labels)


def _warn_of_skipped(results: Sequence[Mapping[str, Any]]) -> None:
    if skipped := [result["skipped_s"][0] for result in results if result["skipped_s"]]:
        share = f" in {len(skipped)} of {len(results)} runs" if len(results) > 1 else ""
        warning.warn(
            f"script: a step could not be performed as written{share}, first at "
            f"{min(skipped):g} s: nobody led then, or a node was in two groups of a partition"
        )


def _outcome(seed: int, nodes: int, result: Mapping[str, Any]) -> dict[str, Any]:
    return {
        "seed": seed,
        "duration_s": result["duration_s"],
        "changes": tuple(LeaderChange(**reign) for reign in result["reigns"]),
        "violations": tuple(Violation(*violation) for violation in result["violations"]),
        "faults": dict(result["faults"]),
        "writes": tuple(result["writes"]),
        "messages": result["messages"],
        "facts": result["facts"],
        "trace": result["trace"],
        "healed_s": result["healed_s"],
        "tasks": _tasks(result),
        "unfinished": _unfinished(result),
        "nodes": tuple(f"n{i + 1}" for i in range(nodes)),
    }


def _unfinished(result: Mapping[str, Any]) -> UnfinishedElection | None:
    if result["unfinished"] is None:
        return None
    cause, since_s = result["unfinished"]
    return UnfinishedElection(cause, since_s, result["duration_s"] - since_s)


def _tasks(result: Mapping[str, Any]) -> TaskFigures | None:
    told = result["tasks"]
    if not told["submitted"]:
        return None
    counts = {name: told[name] for name in ("submitted", "accepted", "outcomes", "attempts")}
    flaws = {name: len(told[name]) for name in ("lost", "double", "invented", "contradicting")}
    return TaskFigures(**counts, **flaws, drained_s=result["drained_s"])


def check_way(value: object, name: str = "latency_s") -> Way:
    """Return the least and the greatest seconds of the argument ``name``."""
    least, most = pair(name, value, 0.0, 10.0, "(least, greatest) seconds")
    if least > most:
        raise ConfigError(f"{name}={value!r}: the least is greater than the greatest")
    return least, most


def _ways(ways: Mapping[Any, Any], names: Sequence[str]) -> list[tuple[str, str, Way]]:
    for ends in ways:
        if not isinstance(ends, tuple) or len(ends) != 2 or not {*ends} <= {*names}:
            known = ", ".join(names)
            raise ConfigError(f"latency_s: {ends!r} is no pair of nodes; they are {known}")
    return [(source, target, check_way(way)) for (source, target), way in ways.items()]


def _step(step: object, names: Sequence[str]) -> Step:
    if not isinstance(step, (tuple, list)) or len(step) < 2:
        raise ConfigError(f"script: {step!r} is no step; give (seconds, action, *arguments)")
    at, action, *arguments = step
    at = number(f"script: the time of {step!r}", at, 0.0, MAX_SECONDS)
    if action not in _ACTIONS:
        hint = did_you_mean(str(action), list(_ACTIONS))
        raise ConfigError(f"script: {action!r} is none of {', '.join(_ACTIONS)}{hint}")
    least, most = _ACTIONS[action]
    if not least <= len(arguments) <= most:
        wanted = str(least) if least == most else f"{least} to {most}"
        raise ConfigError(
            f"script: {action!r} takes {wanted} arguments, {step!r} has {len(arguments)}"
        )
    if action == "partition":
        return at, action, [[_who(name, names) for name in group] for group in arguments]
    if action == "clock_rate":
        rate = number("script: the rate of clock_rate", arguments[1], 0.01, 100.0)
        return at, action, [_who(arguments[0], names), rate]
    if action in ("cut", "delay", "drop"):
        ends = [None if end is None else _who(end, names) for end in arguments[:2]]
        bound = 1.0 if action == "drop" else 60.0
        figures = [number(f"script: {action}", figure, 0.0, bound) for figure in arguments[2:]]
        return at, action, [*ends, *figures, *([0.0] if len(figures) == 1 else [])]
    if action in ("slow_disk", "rollback", "suspend"):
        bound = 60.0 if action == "slow_disk" else MAX_SECONDS
        seconds = number(f"script: the seconds of {action}", arguments[-1], 0.0, bound)
        return at, action, [*(_who(name, names) for name in arguments[:-1]), seconds]
    if action in ("handover", "power_cut"):
        return at, action, [_who(arguments[0], names) if arguments else None]
    return at, action, [_who(name, names) for name in arguments]


def _who(name: object, names: Sequence[str]) -> str:
    known = [*names, "leader", "best", "follower"]
    if name not in known:
        raise ConfigError(
            f"script: {name!r} is no node{did_you_mean(str(name), known)}; they are "
            f'{", ".join(names)}, and "leader", "best" or "follower"'
        )
    return str(name)


restore_class_names(__name__)
