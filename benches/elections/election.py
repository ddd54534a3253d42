"""How fast and to whom leadership moves, in real processes and beside plain Raft.

    python benches/elections/election.py --sections kill,freeze --trials 50

Every section runs on clusters of five isolated nodes with known loads, and times from a fault of
the leader until the next task is accepted. Prints a table, and writes ``election.json``.

    kill       SIGKILL of the leader
    freeze     SIGSTOP of the leader: silence, no evidence
    partition  the leader cut off from the other nodes
"""

from __future__ import annotations

import argparse
import math
import sys
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path
from typing import Any

sys.path.insert(0, str(Path(__file__).parents[1] / "harness"))

import trials
from bench_run import check_goals, machine, require_optimised, save
from rig import Rig

import hustings as hs

PER_CLUSTER = 25
"""Trials after which a fresh cluster takes over."""
PROFILES = ("lan", "raft")


@dataclass(frozen=True)
class Section:
    """A kind of trial, and its bound."""

    trial: Callable[[Rig], trials.Result]
    least_gain: float
    """The goal for plain Raft's median over that of hustings."""


SECTIONS = {
    "kill": Section(trials.kill, least_gain=5),
    "freeze": Section(trials.freeze, least_gain=1),
    "partition": Section(trials.partition, least_gain=1),
}


def quantile(values: list[float], share: float) -> float:
    """The nearest rank: a value that was measured."""
    ordered = sorted(values)
    return ordered[max(0, math.ceil(share * len(ordered)) - 1)]


def run_trials(section: Section, profile: str, count: int, seed: int) -> list[trials.Result]:
    """``count`` trials on as few clusters as may be; a trial that breaks costs its cluster."""
    results: list[trials.Result] = []
    while len(results) < count:
        with Rig(profile, seed + len(results)) as rig:
            for _ in range(min(PER_CLUSTER, count - len(results))):
                try:
                    results.append(section.trial(rig))
                except (hs.HustingsError, TimeoutError) as error:
                    results.append({"broke": f"{type(error).__name__}: {error}"})
                    break
    return results


def run_section(name: str, count: int, seed: int) -> dict[str, Any]:
    """Both profiles of one section, and their sums."""
    rows, raw = [], {}
    for profile in PROFILES:
        raw[profile] = results = run_trials(SECTIONS[name], profile, count, seed)
        if good := [r for r in results if "broke" not in r]:
            rows.append(summary(name, profile, good, len(results) - len(good)))
            report(rows[-1])
    medians = {row["profile"]: row["ms"]["p50"] for row in rows}
    gain = medians["raft"] / medians["lan"] if len(medians) == len(PROFILES) else 0.0
    return {"rows": rows, "trials": raw, "gain": gain}


def summary(name: str, profile: str, good: list[trials.Result], broke: int) -> dict[str, Any]:
    """One line of the table."""
    values = [r["first_ms"] for r in good]
    return {
        "section": name,
        "profile": profile,
        "n": len(values),
        "broke": broke,
        "ms": {f"p{share * 100:g}": quantile(values, share) for share in (0.5, 0.9, 0.99, 1.0)},
        "failed_submissions": sum(r["failed"] for r in good),
        "terms_with_two_leaders": sum(r["terms_with_two_leaders"] for r in good),
        "best_won": sum(r["best_won"] for r in good),
        "more_than_one_term": sum(r["terms"] > 1 for r in good),
    }


def report(row: dict[str, Any]) -> None:
    """Prints one line as soon as it is known."""
    head = f"{row['section']:<10} {row['profile']:<5}"
    times = "  ".join(f"{value:7.1f}" for value in row["ms"].values())
    facts = [f"failed={row['failed_submissions']}", f"two_leaders={row['terms_with_two_leaders']}"]
    facts += [f"best={row['best_won']}/{row['n']}", f"extra_terms={row['more_than_one_term']}"]
    if row["broke"]:
        facts.append(f"BROKE={row['broke']}")
    print(f"{head} {row['n']:>4}  {times}   {' '.join(facts)}", flush=True)


def goals_of(sections: dict[str, Any]) -> dict[str, bool]:
    """Return the goals of the sections that ran, and whether each is met."""
    rows = [row for section in sections.values() for row in section["rows"]]
    goals = {"no term has two leaders": not any(x["terms_with_two_leaders"] for x in rows)}
    for name, section in SECTIONS.items():
        if name in sections:
            goal = f"{name}: at least {section.least_gain:g} times as fast as plain Raft"
            goals[goal] = sections[name]["gain"] >= section.least_gain
    return goals


def main() -> None:
    """Run what is asked for, and exit with an error if a goal is missed."""
    parser = argparse.ArgumentParser(
        description=__doc__.splitlines()[0], formatter_class=argparse.RawDescriptionHelpFormatter
    )
    known = list(SECTIONS)
    parser.add_argument("--sections", default=",".join(known), help=f"of {', '.join(known)}")
    parser.add_argument("--trials", type=int, default=20, help="for each section and profile")
    parser.add_argument("--seed", type=int, default=1)
    parser.add_argument("--out", type=Path, default=Path("target/bench"))
    options = parser.parse_args()
    wanted = options.sections.split(",")
    unknown = [name for name in wanted if name not in known]
    if unknown:
        parser.error(f"no such section: {', '.join(unknown)}; they are {', '.join(known)}")
    result: dict[str, Any] = {"machine": machine(), "sections": {}}
    columns = "  ".join(f"{share:>7}" for share in ("p50", "p90", "p99", "max"))
    print(f"{'section':<10} {'':<5} {'n':>4}  {columns}   in ms")
    for name in wanted:
        result["sections"][name] = run_section(name, options.trials, options.seed)
        # After each section, so that a run that is broken off leaves what it measured.
        save(options.out, "election", result)
    print(f"wrote {options.out / 'election.json'}")
    check_goals(goals_of(result["sections"]))


if __name__ == "__main__":
    require_optimised()
    main()
