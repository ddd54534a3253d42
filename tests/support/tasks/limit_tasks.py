"""Tasks that write down when they run, for a look from outside."""

from __future__ import annotations

import time

import hustings as hs
import sample_tasks


@hs.task(retries=3)
def visit(path: str, seconds: float, gate: str = "") -> None:
    """Notes its start and its end, with the node and the attempt. ``gate``: a file without which it
    does not end."""
    context = hs.get_context()
    for sign in "+-":
        with open(path, "a") as file:
            file.write(f"{time.monotonic()} {sign} {context.node} {context.fencing_token}\n")
        if sign == "+":
            time.sleep(seconds)
            if gate:
                sample_tasks.pass_gate(gate)
