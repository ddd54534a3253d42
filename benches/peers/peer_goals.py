"""Bounds against regression for the sections of ``peers.py``.

Each ratio is about half as good as that in docs/performance.md, which leaves room for noise.
"""

from __future__ import annotations

from typing import Any

AT_LEAST = {
    ("tasks", "ProcessPoolExecutor", "noop_per_s"): 1.5,
    ("tasks", "Ray", "noop_per_s"): 8.0,
    ("tasks", "Dask", "noop_per_s"): 17.0,
    ("tasks", "Celery + Redis", "noop_per_s"): 23.0,
    ("chain", "Ray", "mib_per_s"): 0.33,
    ("distinct", "Ray", "values_per_s"): 0.55,
}
"""By section, peer and figure: the lowest median of hustings' figure over that of the peer."""
AT_MOST = {
    ("tasks", "multiprocessing.Pool", "cpu_us_per_task"): 2.0,
    ("tasks", "Ray", "trip_p50_ms"): 1.3,
}
MAX_REPEATED_SHARE = 0.02
"""The share of all tasks that may run twice after one kill."""


def ratio_goals(section: str, rows: list[dict[str, Any]]) -> dict[str, bool]:
    """Return whether each bound on the given peers holds. A peer without figures misses it."""
    if not rows[0]["system"].startswith("hustings"):
        return {}
    ratios = {row["system"]: row.get("first_over_this") for row in rows[1:]}
    goals = {"hustings was measured": "error" not in rows[0]}
    for words, sign, bounds in (("at least", 1, AT_LEAST), ("at most", -1, AT_MOST)):
        for (of_section, peer, figure), bound in bounds.items():
            if of_section == section and peer in ratios:
                found = ratios[peer]
                is_met = found is not None and sign * found[figure]["median"] >= sign * bound
                goals[f"{figure} is {words} {bound:g} times that of {peer}"] = is_met
    return goals


def kill_goals(rows: list[dict[str, Any]], tasks: int) -> dict[str, bool]:
    """Return whether hustings delivered all results after each kill, and repeated few tasks."""
    goals = {}
    for row in rows:
        for victim in ("worker", "head") if row["system"].startswith("hustings") else ():
            found, name = row.get(victim, {}), f"{row['system']}, {victim} killed"
            goals[f"{name}: all results arrive"] = found.get("delivered") == tasks
            goals[f"{name}: at most {MAX_REPEATED_SHARE:.0%} of the tasks run twice"] = (
                found.get("ran_again", tasks) <= MAX_REPEATED_SHARE * tasks
            )
    return goals
