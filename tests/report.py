"""One summary for several runs of pytest and cargo.

python tests/report.py run FOLDER NAME COMMAND...    run one part, and keep its result
python tests/report.py summary FOLDER                print all results; exit 1 if a part failed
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
    """Return the line of counts of each test program, and the tests that failed or did not end."""
    counts, failed = [], []
    for program in re.split(r"^ +Running .*$", output, flags=re.M)[1:]:
        if ends := re.findall(r"^test result: (.*)", program, re.M):
            counts.append(ends[-1])
            failed += "".join(re.findall(r"^failures:\n((?:    \S+\n)+)", program, re.M)).split()
        else:
            failed += re.findall(r"test (\S+) \.\.\. FAILED", program)
            long = re.findall(r"test (\S+) has been running for ", program)
            failed += [f"{name} did not end" for name in long if f"test {name} ..." not in program]
    return counts, failed


def run(folder: Path, name: str, command: list[str]) -> None:
    """Run a command, pass its output on, and add its result to those in the folder."""
    print(f"\n== {name}", flush=True)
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
    folder.mkdir(parents=True, exist_ok=True)
    with (folder / RESULTS).open("a") as file:
        print(json.dumps(result), file=file)


def summary(folder: Path) -> int:
    """Print a row for each part, the failed tests and the totals; return the exit code."""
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
