"""The process of one node of an isolated local cluster: ``python -m hustings._local.node_main FD``,
driven over stdin.

One JSON line in (a ``NodeSpec``), one out on FD (``address``, ``id``, ``pid``, or ``error``), a
second one in (whom to found or join). Then failed tasks go out on FD, and stdin is a tether: when
the parent goes away, however it does, this process goes too.
"""

from __future__ import annotations

import base64
import contextlib
import json
import os
import pickle
import signal
import sys
import threading
from typing import Any

from .._platform.processes import die_with_stdin
from .._platform.signals import SignalWaiter, exit_after

LINE_LIMIT = 64 << 20
"""The longest line read from the parent; a synthetic load trace is the largest part of it."""


def main() -> int:
    """Runs the node until SIGTERM (0: nothing was cut off, 3: something was), until it ends by
    itself (1), or until the parent is gone."""
    options = _read_line()
    if options is None:
        return 3
    sys.path[:] = [str(p) for p in options.pop("sys_path", sys.path)]
    from .. import _core
    from .._base import logs
    from ..errors import HustingsError
    from .node_spec import NodeSpec, create_native, start_scoring

    _core.share_arenas()
    waiter = SignalWaiter()
    # This process is the node and nothing else, so what it uses itself is no load.
    options["load"] = options.get("load") or {"kind": "measured", "own_process": True}
    options["position"] = tuple(options.get("position", (0.0, 0.0)))
    try:
        packed = options.pop("score_fn", None)
        score_fn = pickle.loads(base64.b64decode(packed)) if packed else None
        spec = NodeSpec(**options, score_fn=score_fn)
        node = create_native(spec)
        node.bind()
        start_scoring(node, spec)
    except (HustingsError, ValueError, TypeError, OSError) as error:
        _answer({"error": {"type": type(error).__name__, "message": str(error)}})
        return 2
    _answer({"address": node.address, "id": node.id, "pid": os.getpid()})
    entry = _read_line()
    if entry is None:
        node.abort()
        return 3
    logs.listeners.append(_pass_on_failures)
    # This process ends when stdin is closed: by the kernel where it can, by a thread anywhere.
    threading.Thread(target=_watch_stdin, args=(node,), name="hustings-tether", daemon=True).start()
    die_with_stdin()
    signal.signal(signal.SIGUSR1, lambda *_: _end_with_runners(node))
    node.enter(**entry)
    node.notify_failure(waiter.descriptor)
    if waiter.wait() == 0:  # the node ended by itself
        print(f"hustings: node {spec.name}: {node.failure}", file=sys.stderr, flush=True)
        return 1
    waiter.on_next(lambda: exit_after(node.abort))
    whole = node.stop()
    waiter.finish()
    return 0 if whole else 3


def _read_line() -> dict[str, Any] | None:
    line = sys.stdin.buffer.readline(LINE_LIMIT)
    if not line.endswith(b"\n"):
        return None
    value = json.loads(line)
    return value if isinstance(value, dict) else None


def _pass_on_failures(rows: list[Any], _dropped: int) -> None:
    """The application's handlers are in the script."""
    failures = [row for row in rows if "exception" in (row[4] or ())]
    if failures:
        rows[:] = [row for row in rows if "exception" not in (row[4] or ())]
        with contextlib.suppress(OSError):  # the script has ended
            _answer(failures)


def _answer(value: object) -> None:
    # Not on stdout: that belongs to what tasks print.
    descriptor = int(sys.argv[1])
    os.set_inheritable(descriptor, False)
    with open(descriptor, "w", encoding="utf-8", closefd=False) as out:
        out.write(json.dumps(value) + "\n")


def _watch_stdin(node: Any) -> None:
    while os.read(0, 4096):
        pass
    exit_after(node.abort)


def _end_with_runners(node: Any) -> None:
    try:
        node.close_runners()
        # This process is the runner of its thread tasks, and ends without `atexit`.
        if (per_runner := sys.modules.get("hustings._runner.per_runner")) is not None:
            per_runner.of_process.close()
    finally:
        exit_after(node.abort)


if __name__ == "__main__":
    sys.exit(main())
