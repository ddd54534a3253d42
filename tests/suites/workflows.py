"""Runs generated programs under faults and deploys: ``make suite NAME=workflows``."""

from __future__ import annotations

import argparse
import os
import sys
import tempfile
from collections import Counter
from pathlib import Path

SUPPORT = Path(__file__).resolve().parents[1] / "support"
TASKS = SUPPORT / "tasks"


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--seed", type=int, default=0, help="that of the first program")
    parser.add_argument("--simulated", type=int, default=9_000, help="programs in this process")
    parser.add_argument("--real", type=int, default=1_000, help="programs on processes")
    parser.add_argument("--deploys", type=int, default=30, help="clusters that get new releases")
    kinds = ["workflows", "stored-tasks"]
    parser.add_argument("--rules", nargs="+", choices=kinds, default=kinds)
    arguments = parser.parse_args()
    sys.path[:0] = [str(SUPPORT), str(TASKS)]
    os.environ["PYTHONPATH"] = str(TASKS)
    failures = [run(arguments, rules) for rules in arguments.rules]
    failures += [deploy(arguments.seed + x) for x in range(arguments.deploys)]
    return 1 if any(failures) else 0


def deploy(seed):
    """Returns the number of things that went wrong in the rolling deploys of one cluster."""
    from workflow_deploys import deploy_under_load

    with tempfile.TemporaryDirectory() as folder:
        wrong, counts = deploy_under_load(seed, folder, load=10)
    print(
        *wrong, f"deploys of seed {seed}, {len(wrong)} wrong; {dict(counts)}", sep="\n", flush=True
    )
    return len(wrong)


def run(arguments, rules):
    """Returns the number of programs that went wrong."""
    from workflow_trials import endings, predict, run_on_processes, simulate

    failures, first_real, strict = 0, arguments.seed + arguments.simulated, rules == "workflows"
    with tempfile.TemporaryDirectory() as folder:
        for seed in range(arguments.seed, first_real):
            if found := simulate(seed, folder, strict=strict):
                failures += 1
                print(f"seed {seed}: {'; '.join(found)}", flush=True)
        print(f"{arguments.simulated} simulated {rules}, {failures} wrong", flush=True)
        if strict:
            answers = Counter(predict(x, folder) for x in range(arguments.seed, first_real, 3))
            print(f"predicted and real differences: {dict(answers)}", flush=True)
            failures += answers[True, False] + answers[False, True]
        if arguments.real:
            seeds = range(first_real, first_real + arguments.real)
            wrong, kills = run_on_processes(seeds, folder, strict=strict)
            for seed, found in wrong.items():
                print(f"seed {seed}: {'; '.join(found)}")
            print(f"{arguments.real} {rules} on processes, {len(wrong)} wrong; {dict(kills)}")
            failures += len(wrong)
    print(dict(Counter(endings.values())), flush=True)
    return failures


if __name__ == "__main__":
    sys.exit(main())
