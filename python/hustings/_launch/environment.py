"""The options ``env=`` and ``setup=``, which prepare the environment of launched nodes."""

from __future__ import annotations

import os
import shlex
from collections.abc import Mapping, Sequence

from ..errors import ConfigError

_DEFINE_MODULE = (
    "command -v module >/dev/null || "
    "{ hustings_path=$PATH; . /etc/profile; PATH=$hustings_path:$PATH; } </dev/null >/dev/null 2>&1"
)
"""Sites define ``module`` for login shells only, in a profile that may also replace ``PATH``."""


def check_env(env: object) -> dict[str, str]:
    """Return the variables to send. ``NAME`` alone has its value here. No error shows a value."""
    given = [env] if isinstance(env, str) else env or ()
    if isinstance(given, Sequence) and all(isinstance(x, str) for x in given):
        if unset := [x for x in given if "=" not in x and x not in os.environ]:
            raise ConfigError(f"env: {unset[0]!r} is not set here; set it, or give its value")
        given = dict(x.split("=", 1) if "=" in x else (x, os.environ[x]) for x in given)
    if not isinstance(given, Mapping):
        raise ConfigError("env: give names, such as ['SCALE'], or values, such as {'SCALE': '10'}")
    for name, value in given.items():
        if not isinstance(name, str) or not name or "=" in name or "\0" in name:
            raise ConfigError("env: the name of a variable is a text without '='")
        if not isinstance(value, (str, int, float, os.PathLike)) or "\0" in str(value):
            raise ConfigError(f"env: give a text as the value of {name}")
    return {name: str(value) for name, value in given.items()}


def check_setup(setup: object) -> list[str]:
    """Return a list of shell commands."""
    given = [setup] if isinstance(setup, str) else setup or ()
    if not isinstance(given, Sequence) or any(not isinstance(x, str) or "\0" in x for x in given):
        raise ConfigError(f"setup={setup!r}: give shell commands, such as ['module load gcc']")
    return list(given)


def after_setup(setup: Sequence[str], script: str) -> list[str]:
    """Return a command that runs the set-up commands and then a script, in one shell."""
    if not setup:
        return ["sh", "-c", script]
    steps = (
        f"eval {shlex.quote(command)} </dev/null >&2 || "
        f'{{ echo "command {number} of setup= ended with exit code $?" >&2; exit 1; }}'
        for number, command in enumerate(setup, 1)
    )
    return ["bash", "-c", "; ".join([_DEFINE_MODULE, *steps, script])]
