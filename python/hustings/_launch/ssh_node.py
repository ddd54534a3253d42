"""``python -m hustings._launch.ssh_node FOLDER``: the process of a node that SSH has started."""

from __future__ import annotations

import json
import os
import sys
from contextlib import suppress
from pathlib import Path

from .._base import relay, written_files
from .._platform.signals import SignalWaiter
from ..node import Node
from .claims import Claim
from .host_agent import READY
from .host_node import make_node, prepare_process

GRACE_S = 30.0
"""For running tasks, if the signal to stop does not come from ``hustings down``."""


def main(folder: Path) -> None:
    """Run the node until a signal comes."""
    waiter = SignalWaiter()
    given = json.loads((folder / "node.json").read_text("utf-8"))
    claim, run = Claim(folder / "claims"), Path(os.environ[relay.RUN_FOLDER])
    prepare_process(run)
    written_files.note_start(run, *given["script_folder"])
    node = make_node(
        given["options"],
        given["name"],
        listen=given["address"],
        join=given["join"],
        voters=len(given["join"]) if given["founds"] else None,
        voter=given["votes"],
        tls=folder / "tls",
        data_dir=folder / "data" if given["votes"] else None,
    )
    node.bind()
    node.notify_failure(waiter.descriptor)
    node.enter()
    (folder / READY).touch()
    waiter.wait()
    if node.failure is not None:
        raise node.failure
    grace = GRACE_S
    with suppress(OSError):
        grace = float((folder / "grace").read_text())
    if grace == 0:
        # All nodes end at once, so there is nobody to hand over to.
        node._node.close_runners()
        node.abort()
    else:
        node.stop(grace)
    claim.release()
    waiter.finish()


def check_store(url: str) -> None:
    """Raise ``ConfigError`` if a node with this environment cannot use the external store."""
    node = Node("check", slots=0, external_store=url)
    node.bind()
    node.abort()


if __name__ == "__main__":
    main(Path(sys.argv[1]))
