"""A node without pickle for the tasks in ``service_tasks``."""

from pathlib import Path

from harness import TASKS, running_node


def node_at(folder, address, *options):
    environment = {"PYTHONPATH": str(TASKS), "HUSTINGS_LIMITS__BLOCKED_LOOP_S": "2"}
    return running_node(
        folder, address, "--tasks", "service_tasks", "--grace", "1", *options, **environment
    )


def words(path):
    return Path(path).read_text().split()
