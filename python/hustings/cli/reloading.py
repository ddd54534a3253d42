"""``--reload``: after an edit, a node takes the new tasks and replaces its runners.

The new code is first imported in a process of its own, so a broken edit changes nothing.
"""

from __future__ import annotations

import contextlib
import importlib.util
import os
import pickle
import subprocess
import sys
import tempfile
import threading
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import Any

from .. import _core
from .._base.warning import say
from .._client.registry import declare_schedules, import_tasks, register
from .._inspect.modules import own_files, path_of
from .._local.runners import package_env
from ..errors import ConfigError, HustingsError

IMPORT_TIMEOUT_S = 120.0
_CHILD = "import sys, hustings.cli.reloading as x; x.describe_tasks(*sys.argv[1:])"


def check(modules: Sequence[str], *, allow_threads: bool) -> None:
    """Raise ``ConfigError`` unless a node with these options can reload."""
    if not modules:
        raise ConfigError("--reload: give --tasks too")
    if allow_threads:
        raise ConfigError(
            "--reload: with --allow-threads, tasks in threads would keep the old code"
        )
    if importlib.util.find_spec("watchfiles") is None:
        raise ConfigError("--reload needs watchfiles: pip install 'hustings[reload]'")


@contextlib.contextmanager
def watching(node: _core.Node, modules: Sequence[str], *, allow_pickle: bool) -> Iterator[None]:
    """Reload after each edit of a Python file in or below the folders of the user's modules."""
    from .edits import edits_below

    folders = {Path(path_of(spec)).parent for spec, _ in own_files(sys.modules.copy())}
    stop = threading.Event()
    tops = [x for x in folders if folders.isdisjoint(x.parents)] or [Path.cwd()]
    edits = edits_below(tops, stop)

    def watch() -> None:
        for files in edits:
            try:
                _reload(node, files, modules, allow_pickle)
                text = f"reloaded after an edit of {', '.join(files[:3])}"
            except (HustingsError, OSError, subprocess.TimeoutExpired) as error:
                text = f"not reloaded, present runners keep their code: {error}"
            say(text)

    thread = threading.Thread(target=watch, name="hustings-reload", daemon=True)
    thread.start()
    try:
        yield
    finally:
        stop.set()
        thread.join(1.0)


def _reload(node: _core.Node, files: list[str], modules: Sequence[str], allow_pickle: bool) -> None:
    for file in files:
        # Python misses an edit that keeps the size and the second of a file.
        with contextlib.suppress(OSError):
            os.unlink(importlib.util.cache_from_source(file))
    with tempfile.TemporaryDirectory(prefix="hustings-reload-") as folder:
        answer = Path(folder, "tasks")
        done = subprocess.run(
            [sys.executable, "-c", _CHILD, str(answer), "yes" * allow_pickle, *modules],
            env=os.environ | package_env(),
            stdin=subprocess.DEVNULL,
            timeout=IMPORT_TIMEOUT_S,
        )
        if not answer.exists():
            raise ConfigError(f"the import has ended its process with code {done.returncode}")
        found: _Tasks | str = pickle.loads(answer.read_bytes())
    if isinstance(found, str):
        raise ConfigError(found)
    # First, since an old runner could not load a new task.
    node.restart_runners()
    for name, options in found.functions.items():
        node.register(name, **options)
    for name, schedule in found.schedules.items():
        node.declare(name, *schedule)
    node.keep_only(list(found.functions), list(found.schedules))


class _Tasks:
    """Records the registrations for a node in another process."""

    def __init__(self) -> None:
        self.functions: dict[str, dict[str, Any]] = {}
        self.schedules: dict[str, tuple[Any, ...]] = {}

    def register(self, name: str, **options: Any) -> None:
        self.functions[name] = options

    def declare(self, name: str, *schedule: Any) -> None:
        self.schedules[name] = schedule


def describe_tasks(answer: str, allow_pickle: str, *modules: str) -> None:
    """In the child: write the tasks of the modules, or their error, to a file."""
    found: Any = _Tasks()
    try:
        functions = import_tasks(modules)
        for name, reference in functions.items():
            register(found, name, reference)
        declare_schedules(found, functions, bool(allow_pickle))
    except ConfigError as error:
        found = str(error)
    Path(answer).write_bytes(pickle.dumps(found))
    os._exit(0)  # the application may have started threads
