"""The side of DBOS in ``benches/workflows/workflows.py``. For each line with a number of
workflows and of their steps, it prints the seconds that they take."""

from __future__ import annotations

import sys
import time

from dbos import DBOS


@DBOS.step()
def add_one(number: int) -> int:
    """The step."""
    return number + 1


@DBOS.workflow()
def count(steps: int) -> int:
    """The workflow."""
    number = 0
    for _ in range(steps):
        number = add_one(number)
    return number


if __name__ == "__main__":
    answers, sys.stdout = sys.stdout, sys.stderr
    DBOS(config={"name": "bench", "system_database_url": sys.argv[1], "log_level": "ERROR"})
    DBOS.launch()
    for line in sys.stdin:
        workflows, steps = map(int, line.split())
        began = time.perf_counter()
        handles = [DBOS.start_workflow(count, steps) for _ in range(workflows)]
        assert [handle.get_result() for handle in handles] == [steps] * workflows
        print(time.perf_counter() - began, file=answers, flush=True)
    DBOS.destroy()
