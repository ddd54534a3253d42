"""Tasks that run by themselves."""

from __future__ import annotations

import hustings as hs


@hs.task
def note(path: str) -> None:
    """Writes down which task it is."""
    with open(path, "a") as file:
        file.write(hs.get_context().task_id + "\n")


@hs.task(name="hourly", every="1h")
def hourly() -> str:
    return "done"
