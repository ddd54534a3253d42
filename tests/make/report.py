"""One summary for several runs of pytest and cargo.

python tests/make/report.py run FOLDER NAME COMMAND...    run one part, and keep its result
python tests/make/report.py summary FOLDER                print all results; exit 1 if a part failed
"""

from __future__ import annotations

import json
import re
import subprocess
import sys
import time
from collections import Counter
from pathlib import Path

RESULTS = "results.jsonl"
COSTS = "costs.jsonl"
"""The times of each test, which ``tests/support/costs.py`` and ``rust_runner.py`` write."""
MOST_EXPENSIVE = 10
KINDS = {
    "passed": "passed",
    "failed": "failed",
    "error": "failed",
    "errors": "failed",
    "skipped": "skipped",
    "ignored": "skipped",
}


def read_pytest(output: str) -> tuple[list[str], list[str]]:
    """Return pytest's line of counts, and the failed tests with their errors."""
    # A failed test may show the output of a pytest of its own, so only the end counts.
    end = output.rpartition("= short test summary info =")[2]
    counts = re.findall(r"^=+ (.*) in [\d.]+s.* =+$", end, re.M)[-1:]
    return counts, re.findall(r"^(?:FAILED|ERROR) (.{1,500})", end, re.M)


def read_cargo(output: str) -> tuple[list[str], list[str]]:
    """Return the lines of counts and the failed tests, as ``rust_runner.py`` prints them."""
    counts = re.findall(r"^all tests: (.*)", output, re.M)
    return counts, re.findall(r"^FAILED (.*)", output, re.M)


def run(folder: Path, name: str, command: list[str]) -> None:
    """Run a command, pass its output on, and add its result to those in the folder."""
    print(f"\n== {name}", flush=True)
    folder.mkdir(parents=True, exist_ok=True)
    began, output = time.monotonic(), bytearray()
    with subprocess.Popen(command, 0, stdout=subprocess.PIPE, stderr=subprocess.STDOUT) as process:
        assert process.stdout is not None
        while chunk := process.stdout.read(1 << 16):
            output += chunk
            sys.stdout.buffer.write(chunk)
            sys.stdout.buffer.flush()
    text = re.sub(r"\x1b\[[\d;]*m", "", output.decode(errors="replace"))
    lines, failed = (read_pytest if "pytest" in command else read_cargo)(text)
    counts: Counter[str] = Counter()
    for number, word in re.findall(rf"(\d+) ({'|'.join(KINDS)})\b", " ".join(lines)):
        counts[KINDS[word]] += int(number)
    if process.returncode:
        failed = failed or [f"{name}: exit code {process.returncode}; see its output above"]
        counts["failed"] = max(counts["failed"], len(failed))
    result = {"name": name, "counts": counts, "failed": failed, "s": time.monotonic() - began}
    with (folder / RESULTS).open("a") as file:
        print(json.dumps(result), file=file)


def print_costs(path: Path) -> None:
    """Print the tests that took most processor time, which is what limits a run."""
    rows = [json.loads(line) for line in path.read_text().splitlines()]
    rows.sort(key=lambda row: -row["processor_s"])
    total = {key: sum(row[key] for row in rows) for key in ("processor_s", "wall_s")}
    print(f"\n== The most expensive tests; {path} has all\nprocessor    wall")
    for row in [*rows[:MOST_EXPENSIVE], {**total, "test": f"seconds in all {len(rows)}"}]:
        print(f"{row['processor_s']:9.1f} {row['wall_s']:7.1f} {row['test']:.150}")


def summary(folder: Path) -> int:
    """Print the costs, a row for each part, the failures and the totals; return the exit code."""
    if (folder / COSTS).exists():
        print_costs(folder / COSTS)
    results = [json.loads(line) for line in (folder / RESULTS).read_text().splitlines()]
    total: Counter[str] = Counter()
    print(f"\n{'== Summary':26} passed failed skipped seconds")
    for result in results:
        counts = Counter(result["counts"])
        total += counts
        row = f"{counts['passed']:6} {counts['failed']:6} {counts['skipped']:7} {result['s']:7.0f}"
        print(f"{result['name']:26} {row}")
    for result in results:
        for test in result["failed"]:
            print(f"FAILED {test}")
    print(f"{total['passed']} passed, {total['failed']} failed, {total['skipped']} skipped")
    return 0 if total["passed"] and not total["failed"] else 1


if __name__ == "__main__":
    match sys.argv[1:]:
        case ["run", folder, name, *command]:
            run(Path(folder), name, command)
        case ["summary", folder]:
            sys.exit(summary(Path(folder)))
        case _:
            sys.exit(__doc__)
