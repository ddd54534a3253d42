"""Runs many generated workflows under faults: ``make suite NAME=workflows``."""

from __future__ import annotations

import argparse
import os
import sys
import tempfile
from pathlib import Path

SUPPORT = str(Path(__file__).resolve().parent / "support")


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--seed", type=int, default=0, help="that of the first program")
    parser.add_argument("--simulated", type=int, default=9_000, help="programs in this process")
    parser.add_argument("--real", type=int, default=1_000, help="programs on processes")
    arguments = parser.parse_args()
    sys.path.insert(0, SUPPORT)
    os.environ["PYTHONPATH"] = SUPPORT
    from workflow_trials import run_on_processes, simulate

    failures, first_real = 0, arguments.seed + arguments.simulated
    with tempfile.TemporaryDirectory() as folder:
        for seed in range(arguments.seed, first_real):
            if found := simulate(seed, folder):
                failures += 1
                print(f"seed {seed}: {'; '.join(found)}", flush=True)
        print(f"{arguments.simulated} simulated programs, {failures} wrong", flush=True)
        if arguments.real:
            wrong, kills = run_on_processes(range(first_real, first_real + arguments.real), folder)
            for seed, found in wrong.items():
                print(f"seed {seed}: {'; '.join(found)}")
            print(f"{arguments.real} programs on processes, {len(wrong)} wrong; {dict(kills)}")
            failures += len(wrong)
    return 1 if failures else 0


if __name__ == "__main__":
    sys.exit(main())
