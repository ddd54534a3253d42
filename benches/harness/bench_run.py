"""Starts a benchmark and stores its figures."""

import json
import os
import platform
import subprocess
import sys
import time
from argparse import ArgumentParser, Namespace
from collections.abc import Callable
from pathlib import Path
from typing import Any


def require_optimised() -> None:
    """Exit unless this interpreter has an optimised build of hustings, and not that of the demo."""
    # Not at the top: the processes that measure peers import this file too.
    from hustings import _core

    # Earlier releases, which are measured for comparison, lack the attribute.
    if not getattr(_core, "OPTIMISED", True):
        sys.exit(
            f"{sys.executable} has a build of hustings that is not optimised; "
            "use `make bench`, or run `make optimised` first"
        )


def check_goals(goals: dict[str, bool]) -> None:
    """Exit with an error that names the goals that were missed."""
    if missed := [goal for goal, is_met in goals.items() if not is_met]:
        sys.exit(f"missed: {'; '.join(missed)}")


def machine() -> dict[str, Any]:
    """Where this ran."""
    import hustings as hs

    model = next(
        (
            line.split(":", 1)[1].strip()
            for line in Path("/proc/cpuinfo").read_text().splitlines()
            if line.startswith("model name")
        ),
        platform.processor(),
    )
    try:
        argv = ["git", "rev-parse", "--short", "HEAD"]
        here = Path(__file__).parent
        revision = subprocess.run(argv, capture_output=True, text=True, cwd=here, check=True).stdout
    except (OSError, subprocess.CalledProcessError):
        revision = "unknown"
    return {
        "cpu": model,
        "cores": os.cpu_count(),
        "kernel": platform.release(),
        "python": platform.python_version(),
        "hustings": hs.__version__,
        "revision": revision.strip(),
        "load_average_before": os.getloadavg()[0],
    }


def save(folder: str | Path, name: str, figures: object) -> None:
    """Write ``NAME.json``."""
    Path(folder).mkdir(parents=True, exist_ok=True)
    Path(folder, f"{name}.json").write_text(json.dumps(figures, indent=1) + "\n")


def run_sweep(parser: ArgumentParser, prefix: str, *sections: Callable[[Namespace], object]) -> str:
    """Run the section that the command line names. Saves its figures, and returns them as JSON."""
    by_name = {section.__name__: section for section in sections}
    parser.add_argument("section", choices=by_name)
    parser.add_argument("--out", default=".", metavar="DIR")
    options, began = parser.parse_args(), time.monotonic()
    Path(options.out).mkdir(parents=True, exist_ok=True)  # a section may draw there
    record = {
        "section": options.section,
        "machine": f"{platform.machine()}, Python {platform.python_version()}",
        "result": by_name[options.section](options),
        "options": {name: x for name, x in vars(options).items() if name != "out"},
        "took_s": round(time.monotonic() - began, 1),
    }
    save(options.out, prefix + options.section, record)
    return json.dumps(record, indent=1)
