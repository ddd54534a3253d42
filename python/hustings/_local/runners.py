"""Command lines and environment for runner processes and isolated nodes."""

from __future__ import annotations

import base64
import contextlib
import math
import os
import pickle
import sys
from collections.abc import Callable, Mapping, Sequence
from pathlib import Path
from typing import Any

from ..errors import ConfigError, NotSerializableError
from ..names import reference_of, unwrap

_THREADS = (
    "OMP_NUM_THREADS",
    "NUMBA_NUM_THREADS",
    "POLARS_MAX_THREADS",
    "RAYON_NUM_THREADS",
    "VECLIB_MAXIMUM_THREADS",
)
"""How many threads math libraries start. OpenBLAS, MKL, BLIS, numexpr and Arrow read the first one
unless they find a variable of their own, which is left to the user."""


def runner_argv() -> list[str]:
    """Return a runner's command line: this interpreter, without the working directory on
    ``sys.path``."""
    safe = ["-P"] if sys.version_info >= (3, 11) else []
    return [sys.executable, *safe, "-m", "hustings._runner"]


def node_argv(descriptor: int) -> list[str]:
    """Return the command line of a node in an isolated local cluster."""
    return [*runner_argv()[:-1], "hustings._node_main", str(descriptor)]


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
    given = {
        "HUSTINGS_SYS_PATH": os.pathsep.join(python_path()),
        "HUSTINGS_TASKS": ",".join(tasks),
        "HUSTINGS_GPUS": gpus,
        "HUSTINGS_INITIALIZER": initializer,
        **package_env(),
    }
    with contextlib.suppress(FileNotFoundError):
        given["HUSTINGS_FOLDER"] = os.getcwd()
    if names := [name for name in _THREADS if name not in os.environ]:
        given.update(dict.fromkeys(names, str(max(1, int(cores)))))
        given["HUSTINGS_THREADS"] = f"{cores}:{','.join(names)}"
    return given


# --- what a node is told about its runners --------------------------------------------------------


MAX_INITIALIZER = 90 << 10
"""Bytes of an initializer with its arguments: they travel in a variable of the environment."""
MAX_NUMBERED_GPUS = 4_096
"""Above this count, ``gpu`` is a plain resource and devices are not numbered."""


def pack_initializer(
    initializer: Callable[..., object] | None, initargs: Sequence[Any], *, by_value: bool
) -> str:
    """Serialize an initializer for runners. With ``by_value`` it may be a function of the script.

    Raises:
        ConfigError: It cannot be called or imported, or is too large.
        NotSerializableError: An argument cannot travel.
    """
    if initializer is None:
        if initargs:
            raise ConfigError("initargs: given without initializer=")
        return ""
    if not callable(initializer):
        raise ConfigError(f"initializer={initializer!r}: give a function, or None")
    if not isinstance(initargs, (tuple, list)):
        raise ConfigError(f"initargs={initargs!r}: give a tuple")
    from .._capture.script import CallPacker
    from .._unpickling import call_carried

    fn = unwrap(initializer)
    try:
        arguments, taken = CallPacker(fn, "initializer").pack(tuple(initargs), {})
    except NotSerializableError as error:
        raise NotSerializableError(f"initializer: {error}") from error
    function = reference_of(fn) if taken is None else taken.function
    if not by_value and not isinstance(function, str):
        raise ConfigError(
            f"initializer={initializer!r}: runners cannot import it; put it in a module, or start "
            "the node with allow_pickle=True"
        )
    body = pickle.dumps((function or reference_of(call_carried), arguments), 5)
    if len(body) > MAX_INITIALIZER:
        raise ConfigError(
            f"initializer: it has {len(body)} bytes with its arguments, the limit is "
            f"{MAX_INITIALIZER}; have it read large data from a file"
        )
    return base64.b64encode(body).decode()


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
        is_number = isinstance(value, (int, float)) and not isinstance(value, bool)
        if not is_number or not math.isfinite(value) or value < 1 or value != int(value):
            what = "bytes" if name == "memory" else "tasks"
            raise ConfigError(f"{name}={value!r}: give a whole number of {what}, at least 1")
        given[setting] = float(value)
    return given


def name_gpus(visible: str, first: int, offered: Mapping[str, float] | None) -> str:
    """The GPUs of a node that shares its machine with others: those from ``first`` on, by the names
    in ``visible``, else by number."""
    count = count_gpus(offered)
    names = [name.strip() for name in visible.split(",") if name.strip()]
    numbered = range(first, first + count)
    return ",".join(names[i] if i < len(names) else str(i) for i in numbered)


def count_gpus(offered: Mapping[str, float] | None) -> int:
    """Return how many GPUs a node assigns by number."""
    count = math.ceil((offered or {}).get("gpu", 0))
    return count if count <= MAX_NUMBERED_GPUS else 0


__all__ = ["count_gpus", "name_gpus", "pack_initializer", "runner_settings"]
