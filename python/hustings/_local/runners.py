"""Command lines and environment for runner processes and isolated nodes."""

from __future__ import annotations

import base64
import contextlib
import itertools
import math
import os
import pickle
import sys
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from pathlib import Path
from typing import Any

from .._base import around
from .._base.import_path import join_entries
from .._base.logs import levels_for_runners
from .._client.registry import search_folder
from .._inspect.names import is_sent_by_value, reference_of, unwrap
from .._platform import HAS_PROCESSES, require_processes
from .._platform.files import TemporaryPath
from .._serialization import initializers, parts
from .._serialization.state.ledger import ledger
from ..errors import ConfigError, NotSerializableError

_THREADS = (
    "OMP_NUM_THREADS",
    "NUMBA_NUM_THREADS",
    "POLARS_MAX_THREADS",
    "RAYON_NUM_THREADS",
    "VECLIB_MAXIMUM_THREADS",
)
"""How many threads math libraries start. OpenBLAS, MKL, BLIS, numexpr and Arrow read the first one
unless they find a variable of their own, which is left to the user."""


def runner_argv(module: str = "hustings._runner") -> list[str]:
    """Return the command line of a runner, or of another module: this interpreter, without the
    working directory on ``sys.path``."""
    safe = ["-P"] if sys.version_info >= (3, 11) else []
    return [sys.executable, *safe, "-m", module]


def python_path() -> list[str]:
    """``sys.path`` as another process can use it."""
    return [os.path.abspath(p) if p == "" else str(p) for p in sys.path]


def package_env() -> dict[str, str]:
    """Lets a child find this very package when it lies outside the site directories (a source
    tree)."""
    root = str(Path(__file__).resolve().parents[2])
    if os.path.basename(root) in ("site-packages", "dist-packages"):
        return {}
    inherited = os.environ.get("PYTHONPATH")
    return {"PYTHONPATH": os.pathsep.join([root, inherited]) if inherited else root}


def runner_env(
    tasks: Sequence[str] = (), *, cores: float = 1.0, gpus: str = "", initializer: str = ""
) -> dict[str, str]:
    """The environment a node adds for its runners. They import ``tasks`` first and then call
    ``initializer``; ``cores``: what each has for itself; ``gpus``: the names of the node's."""
    if tasks:
        search_folder()
    given = {
        "HUSTINGS_SYS_PATH": join_entries(python_path()),
        "HUSTINGS_TASKS": ",".join(tasks),
        "HUSTINGS_GPUS": gpus,
        "HUSTINGS_LOG_LEVELS": levels_for_runners(),
        "HUSTINGS_INITIALIZER": initializer,
        "HUSTINGS_HOOKS": _pack_hooks(has_modules=bool(tasks)),
        **package_env(),
    }
    with contextlib.suppress(FileNotFoundError):
        given["HUSTINGS_FOLDER"] = os.getcwd()
    if names := [name for name in _THREADS if name not in os.environ]:
        given.update(dict.fromkeys(names, str(max(1, int(cores)))))
        given["HUSTINGS_THREADS"] = f"{cores}:{','.join(names)}"
    ledger.note_start([*given, "CUDA_VISIBLE_DEVICES"])
    return given


# --- what a node is told about its runners --------------------------------------------------------


MAX_INITIALIZER = 90 << 10
"""Bytes of an initializer with its arguments in an environment variable; more go in a file."""
MAX_NUMBERED_GPUS = 4_096
"""Above this count, ``gpu`` is a plain resource and devices are not numbered."""


class _FileName(str):
    """Tells runners where a file is. The file lasts as long as this text."""

    file: TemporaryPath


def _pack_hooks(*, has_modules: bool) -> str:
    """Runners that import an application get its hooks that way, in their present version."""
    modules = {key: str(getattr(x, "__module__", "")) for key, x in around.registered.items()}
    hooks = {
        key: around.registered[key]
        for key, module in modules.items()
        if module == "__main__" or not (has_modules or module.startswith("hustings."))
    }
    is_needed = hooks and HAS_PROCESSES
    return pack_initializer(around.install, [hooks], with_script=True) if is_needed else ""


def pack_initializer(
    initializer: Callable[..., object] | None, initargs: Sequence[Any], *, with_script: bool
) -> str:
    """Serialize an initializer for runners. Without ``with_script``, they do not import the script
    for a function of a module.

    Raises:
        ConfigError: It cannot be called.
        NotSerializableError: An argument cannot travel.
    """
    initializers.check(initializer, initargs)
    if initializer is None:
        return ""
    require_processes("initializer=", "call the function before the nodes start")
    from .._serialization.capture.script import CallPacker
    from .._serialization.unpickling import call_carried

    fn = unwrap(initializer)
    ledger.note_initializer(fn, initargs)
    try:
        arguments, taken = CallPacker(fn, "initializer").pack(tuple(initargs), {}, set())
    except NotSerializableError as error:
        raise NotSerializableError(f"initializer: {error}") from error
    finally:
        buffers = parts.take()
    is_carried = is_sent_by_value(getattr(fn, "__module__", None))
    function: object = None if is_carried else reference_of(fn)
    if taken is not None and (with_script or function is None or taken.function.definitions):
        function = taken.whole()
    body = pickle.dumps((function or reference_of(call_carried), arguments, buffers), 5)
    if len(body) <= MAX_INITIALIZER:
        return base64.b64encode(body).decode()
    file = TemporaryPath(body)
    name = _FileName(f"file:{file.path}")
    name.file = file
    return name


def runner_settings(
    settings: Mapping[str, float | str], max_tasks_per_runner: int | None, memory: float | None
) -> dict[str, float | str]:
    """Return a node's settings, including those given as arguments. Raises ``ConfigError``."""
    given = dict(settings)
    named = (
        ("max_tasks_per_runner", "limits.max_tasks_per_runner", max_tasks_per_runner),
        ("memory", "limits.runner_memory", memory),
    )
    for name, setting, value in named:
        if value is None:
            continue
        require_processes(f"{name}=", "leave it out")
        is_number = isinstance(value, (int, float)) and not isinstance(value, bool)
        if not is_number or not math.isfinite(value) or value < 1 or value != int(value):
            what = "bytes" if name == "memory" else "tasks"
            raise ConfigError(f"{name}={value!r}: give a whole number of {what}, at least 1")
        given[setting] = float(value)
    return given


def name_gpus(offered: Mapping[str, float] | None, taken: Collection[str] = ()) -> str:
    """Return the GPUs of a node: the first in ``CUDA_VISIBLE_DEVICES`` that other nodes have not
    ``taken``, or numbers if it is not set. Raises ``ConfigError`` if there are too few."""
    count, visible = count_gpus(offered), os.environ.get("CUDA_VISIBLE_DEVICES")
    names: Iterable[str] = map(str, itertools.count())
    if visible is not None:
        # As for CUDA, an entry that is no device ends the list.
        entries = (name.strip() for name in visible.split(","))
        names = dict.fromkeys(itertools.takewhile(lambda x: x and x[0] != "-", entries))
    free = list(itertools.islice((name for name in names if name not in taken), count))
    if len(free) < count:
        raise ConfigError(
            f"resources: gpu={count} is more than the {len(free)} that "
            f"CUDA_VISIBLE_DEVICES={visible!r} leaves for this node; offer fewer"
        )
    return ",".join(free)


def count_gpus(offered: Mapping[str, float] | None) -> int:
    """Return how many GPUs a node assigns by number."""
    count = math.ceil((offered or {}).get("gpu", 0))
    return count if count <= MAX_NUMBERED_GPUS else 0
