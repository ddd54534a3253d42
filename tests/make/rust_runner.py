"""Runs each test of a Rust test program in a process of its own; cargo calls it as its ``runner``.

A process for each test gives it a time limit and a processor time, and a crash ends no other test.
"""

from __future__ import annotations

import argparse
import contextlib
import functools
import json
import os
import signal
import subprocess
import sys
import tempfile
import threading
import time
from collections import Counter
from concurrent.futures import ThreadPoolExecutor, as_completed
from dataclasses import dataclass
from pathlib import Path


@dataclass
class Result:
    test: str
    failure: str
    """Why the test failed; empty if it passed."""
    output: str
    wall_s: float
    processor_s: float


def list_tests(program: str, *filters: str) -> list[str]:
    listed = subprocess.check_output([program, "--list", "--format=terse", *filters], text=True)
    return [line.removesuffix(": test") for line in listed.splitlines() if line.endswith(": test")]


def run_test(program: str, timeout_s: float, test: str) -> Result:
    began = time.monotonic()
    # A pipe would stay open for as long as any process that the test has left behind.
    with tempfile.TemporaryFile() as output:
        command = [program, "--exact", test, "--nocapture"]
        process = subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=output, stderr=output)
        limit = threading.Timer(timeout_s, os.kill, (process.pid, signal.SIGKILL))
        limit.start()
        _, status, usage = os.wait4(process.pid, 0)
        limit.cancel()
        code = process.returncode = os.waitstatus_to_exitcode(status)
        output.seek(0)
        text = output.read().decode(errors="replace")
    wall_s = time.monotonic() - began
    failure = ""
    if code or "test result: ok. 1 passed" not in text:
        failure = f"did not end in {timeout_s:g} s" if wall_s >= timeout_s else f"exit code {code}"
    return Result(test, failure, text, wall_s, usage.ru_utime + usage.ru_stime)


def record(result: Result, costs: Path) -> None:
    row = {
        "test": result.test,
        "wall_s": round(result.wall_s, 3),
        "processor_s": round(result.processor_s, 3),
    }
    with costs.open("a") as file:
        print(json.dumps(row), file=file)


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--jobs", type=int, required=True)
    parser.add_argument("--timeout", type=float, required=True, help="seconds for each test")
    parser.add_argument("--costs", type=Path, required=True, help="file for each test's times")
    parser.add_argument("program")
    parser.add_argument("filters", nargs=argparse.REMAINDER, help="--nocapture shows all output")
    given = parser.parse_args()
    chosen = list_tests(given.program, *given.filters)
    ignored = set(list_tests(given.program, "--ignored", *given.filters))
    counts = Counter(passed=0, failed=0, ignored=len(ignored))
    run = functools.partial(run_test, given.program, given.timeout)
    with contextlib.ExitStack() as stack:
        pool = ThreadPoolExecutor(given.jobs)
        stack.callback(pool.shutdown, cancel_futures=True)  # so that Ctrl-C starts no more tests
        for future in as_completed(pool.submit(run, x) for x in chosen if x not in ignored):
            result = future.result()
            record(result, given.costs)
            counts["failed" if result.failure else "passed"] += 1
            if result.failure or "--nocapture" in given.filters:
                print(result.output)
            if result.failure:
                print(f"FAILED {result.test} - {result.failure}", flush=True)
    verdict = "FAILED" if counts["failed"] else "ok"
    print(f"all tests: {verdict}. " + "; ".join(f"{n} {word}" for word, n in counts.items()))
    return 1 if counts["failed"] else 0


if __name__ == "__main__":
    sys.exit(main())
