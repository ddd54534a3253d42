"""A long run of real processes under load, killed, frozen, stopped and started at random; then: was
anything lost?

    python benches/faults/soak.py --seconds 60                   a look
    python benches/faults/soak.py                                about 25 minutes
    python benches/faults/soak.py --mode disk --kills 40 --seed 3

Five processes of `hustings node` (three voters, two workers), two client processes. Every client
writes down what it asked and what it was told, every task each of its starts; at the end everything
is repaired and drained, and the whole history is judged by `hustings.simulation.verdict` and, if
it is there, by the native checker. In memory mode a minority of the voters is down at a time; in
disk mode now and then all voters are killed at once.

A third client (``soak_values.py``) sends and checks values from one byte to 20 MB, and fills the
store. Early in the run and then every two minutes, all nodes are restarted one by one (memory mode)
or every voter is replaced by an empty one (disk mode). ``--no-values`` leaves all this out.

Prints a table, writes ``soak.json``; exit code 1 if a task was lost, got two outcomes or came out
of nowhere, if a value was wrong or lost, if the cluster stalled, if the store never filled up, if
the two checkers disagree, or if the cluster did not come together again.
"""

from __future__ import annotations

import argparse
import json
import shutil
import sys
import tempfile
from dataclasses import fields
from pathlib import Path

sys.path.insert(0, str(Path(__file__).parents[1] / "harness"))
sys.path.insert(0, str(Path(__file__).parents[2] / "tests" / "support"))
sys.path.insert(0, str(Path(__file__).parents[2] / "tests" / "support" / "tasks"))

from bench_run import machine, require_optimised

from nemesis import WEIGHTS
from soak_figures import show
from soak_run import DRAIN_S, MODES, Plan, broken, soak


def parse() -> argparse.Namespace:
    """The command line."""
    parser = argparse.ArgumentParser(
        description=__doc__.splitlines()[0], formatter_class=argparse.RawDescriptionHelpFormatter
    )
    known = ", ".join(WEIGHTS)
    listed = lambda text: text.split(",")  # noqa: E731
    parser.add_argument("--mode", choices=(*MODES, "both"), default="both")
    parser.add_argument("--seconds", type=float, default=720.0, help="at most, per mode")
    parser.add_argument("--kills", type=int, help="SIGKILLs per mode, then only load")
    parser.add_argument("--strikes", type=int, help="faults per mode")
    parser.add_argument("--tasks", type=int, help="per mode; by default the time is the measure")
    parser.add_argument("--rate", type=float, default=80.0, help="tasks per second, both clients")
    parser.add_argument("--nodes", type=int, default=5)
    parser.add_argument("--voters", type=int, default=3)
    parser.add_argument("--only", type=listed, default=[], help=f"of: {known}")
    parser.add_argument("--profile", default="lan", help="timing of the nodes")
    parser.add_argument("--no-values", dest="values", action="store_false", help="small tasks only")
    parser.add_argument(
        "--drain", dest="drain_s", type=float, default=DRAIN_S, help="seconds for the last results"
    )
    parser.add_argument("--seed", type=int, default=7)
    parser.add_argument("--out", type=Path, default=Path("target/bench"))
    parser.add_argument("--name", default="soak", help="of the JSON file below --out")
    parser.add_argument("--folder", type=Path, help="where nodes keep their data; kept afterwards")
    options = parser.parse_args()
    unknown = [kind for kind in options.only if kind not in WEIGHTS]
    if unknown:
        parser.error(f"--only: no such fault: {', '.join(unknown)}; they are {known}")
    return options


def main() -> int:
    """Runs the modes; 1 if a promise was broken, whose history is then kept."""
    options = parse()
    results, bad = [], False
    for mode in MODES if options.mode == "both" else (options.mode,):
        given = {f.name: getattr(options, f.name) for f in fields(Plan) if f.name != "mode"}
        base = options.folder
        base = base / mode if base else Path(tempfile.mkdtemp(prefix=f"hustings-soak-{mode}-"))
        result = soak(Plan(mode, **given), base)
        results.append(result)
        show(result)
        if broken(result):
            bad = True
            print(f"BROKEN: the history and the logs are in {base}", flush=True)
        elif options.folder is None:
            shutil.rmtree(base, ignore_errors=True)
    options.out.mkdir(parents=True, exist_ok=True)
    path = options.out / f"{options.name}.json"
    path.write_text(json.dumps({"machine": machine(), "runs": results}, indent=1))
    print(f"wrote {path}")
    return int(bad)


if __name__ == "__main__":
    require_optimised()
    sys.exit(main())
