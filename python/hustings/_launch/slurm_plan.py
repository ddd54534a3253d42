"""Checks the options of ``Cluster.slurm``."""

from __future__ import annotations

import math
import os
import re
from collections.abc import Sequence
from typing import Any

from .._base.durations import Duration, as_seconds
from .._base.warning import say
from .._local.arguments import MAX_VOTERS, check_voters
from ..errors import ConfigError
from .environment import check_env, check_setup
from .node_options import check_words

MAX_NODES = 1_000
"""Jobs of one cluster that run at once."""
_OWN_OPTIONS = (
    *("--job-name", "--dependency", "--nodes", "--array", "--output", "--wrap"),
    *("--wait", "--requeue", "-J", "-d", "-N", "-a", "-o", "-W"),
)
"""Options of ``sbatch`` that hustings sets, or that would hide the jobs from it."""
_UNITS_S = (86_400, 3_600, 60, 1)


def make_plan(
    *,
    min_nodes: int,
    max_nodes: int | None,
    voters: int | None,
    time_limit: Duration,
    idle_timeout: Duration,
    sbatch: Sequence[str],
    folder: str | os.PathLike[str] | None,
    env: object,
    setup: object,
    nodes: dict[str, Any],
) -> dict[str, Any]:
    """Check the arguments of ``Cluster.slurm``, and return them as plain data."""
    max_nodes = min_nodes if max_nodes is None else max_nodes
    if (
        not all(type(x) is int for x in (min_nodes, max_nodes))
        or not 1 <= min_nodes <= max_nodes <= MAX_NODES
    ):
        raise ConfigError(
            f"min_nodes={min_nodes!r}, max_nodes={max_nodes!r}: give whole numbers with "
            f"1 <= min_nodes <= max_nodes <= {MAX_NODES}"
        )
    voters = (3 if min_nodes >= 3 else 1) if voters is None else voters
    check_voters(voters, min(min_nodes, MAX_VOTERS))
    minutes, idle_s = _minutes(time_limit), as_seconds("idle_timeout", idle_timeout)
    if not 0 < idle_s < math.inf:
        raise ConfigError(f"idle_timeout={idle_timeout!r}: give a time such as '5m'")
    cluster, words = _take_cluster(check_words("sbatch", sbatch))
    for word in words:
        if (word.partition("=")[0] if word.startswith("--") else word[:2]) in _OWN_OPTIONS:
            raise ConfigError(
                f"sbatch: {word} cannot be given; hustings names and follows one job for each node"
            )
    if folder is not None and not os.path.isdir(folder):
        raise ConfigError(f"folder={folder!r}: give a folder that exists, on a shared file system")
    return {
        "voters": voters,
        "workers": [min_nodes - voters, max_nodes - voters],
        "minutes": minutes,
        "cluster": cluster,
        "env": check_env(env),
        "setup": check_setup(setup),
        "idle_s": idle_s,
        "sbatch": words,
        "folder": folder and os.path.abspath(folder),
        "nodes": nodes,
    }


def _minutes(limit: Duration) -> int:
    """Return a time limit as ``sbatch`` takes it; 0: none."""
    text = str(limit).strip() if isinstance(limit, (str, int, float)) else ""
    if text.upper() in ("UNLIMITED", "INFINITE"):
        return 0
    is_bare = bool(re.fullmatch(r"\d+(\.\d*)?(e\+?\d+)?", text))
    if is_bare:
        seconds = float(text)
    elif re.fullmatch(r"(\d{1,9}-)?\d{1,9}(:\d{1,9}){0,2}", text):
        parts = [int(x) for x in re.split("[-:]", text)]
        units = _UNITS_S if "-" in text else _UNITS_S[-len(parts) :]
        seconds = sum(count * unit for count, unit in zip(parts, units, strict=False))
    else:
        seconds = as_seconds("time", limit)
    read = f"a bare number is read as seconds; for minutes, as sbatch reads it, give '{text}m'"
    if not 60 <= seconds < math.inf:
        hint = f" ({read})" if is_bare else ""
        raise ConfigError(
            f"time={limit!r}: give at least a minute, such as '4h' or '4:00:00'{hint}"
        )
    if is_bare:
        say(f"time={text} gives each job {math.ceil(seconds / 60)} min: {read}")
    return math.ceil(seconds / 60)


def _take_cluster(words: list[str]) -> tuple[str, list[str]]:
    """Return the Slurm cluster that ``sbatch`` would choose, and the other words."""
    name = os.environ.get("SBATCH_CLUSTERS") or os.environ.get("SLURM_CLUSTERS", "")
    others, rest = [], iter(words)
    for word in rest:
        if found := re.fullmatch(r"-M(.*)|--clusters?(?:=(.*))?", word):
            name = found[1] or found[2] or next(rest, "")
        else:
            others.append(word)
    if "," in name or name == "all":
        raise ConfigError(
            f"--clusters or SLURM_CLUSTERS is {name!r}; name one cluster for all jobs"
        )
    return name, others
