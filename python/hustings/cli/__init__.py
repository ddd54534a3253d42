"""The ``hustings`` command. ``commands/`` has the arguments and the function of each command.

Exit codes: 0 done, 1 failed, 2 bad input (a sentence), 3 cut short.
"""

from __future__ import annotations

import sys
import warnings
from collections.abc import Sequence

from . import terminal
from .arguments import CUT_SHORT, FAILED, USAGE, Usage, make_parser

_WITH_PROCESSES = ("node", "up", "down", "fetch", "demo", "bench")
"""Commands whose nodes are processes of their own."""
_PATHS = frozenset(
    [
        "ca",
        "config",
        "data_dir",
        "external_store",
        "file",
        "folder",
        "http_tls",
        "into",
        "journals",
        "out",
        "plot",
        "python",
        "replay",
        "requirements",
        "save",
        "tls",
        "wheel",
    ]
)
"""Arguments that may have any bytes, unlike text."""
_TEXT_OR_FILE = ("args", "token")


def main(argv: Sequence[str] | None = None) -> int:
    """Runs the command line ``argv`` and returns its exit code."""
    words = list(sys.argv[1:] if argv is None else argv)
    if not words or words[0] == "help":
        words = [*words[1:], "--help"]
    parser = make_parser(words)
    arguments = parser.parse_args(words)
    for name, value in vars(arguments).items():
        for text in () if name in _PATHS else _texts_in(value):
            is_file = name in _TEXT_OR_FILE and text.startswith("@")
            if not is_file and any("\ud800" <= letter <= "\udfff" for letter in text):
                parser.error(f"{text!a} is not text in UTF-8")
    warnings.showwarning = _warn
    terminal.tolerate_encoding()
    try:
        if words[0] in _WITH_PROCESSES:
            from .._platform import require_processes

            require_processes(f"`hustings {words[0]}`", "start nodes with hs.Node in a script")
        from .._serialization import typed

        typed.shows_data = words[0] not in ("node", "check")
        try:
            return int(arguments.run(arguments))
        finally:
            typed.shows_data = False
    except KeyboardInterrupt:
        terminal.report("interrupted", "yellow")
        return CUT_SHORT
    except BrokenPipeError:
        return CUT_SHORT
    except Exception as error:
        return _explain(error)


def _texts_in(value: object) -> list[str]:
    if isinstance(value, dict):
        value = list(value.items())
    if isinstance(value, (list, tuple)):
        return [text for item in value for text in _texts_in(item)]
    return [value] if isinstance(value, str) else []


def _warn(message: Warning | str, *_: object, **__: object) -> None:
    """A warning is a sentence for a person, not a place in our code."""
    terminal.report(str(message), "yellow", "hustings: warning:")


def _explain(error: Exception) -> int:
    from ..errors import (
        AuthError,
        BindError,
        ConfigError,
        DataDirLockedError,
        HustingsError,
        InvalidTaskIdError,
        NoClusterError,
        WaitTimeoutError,
    )

    busy = (BindError, DataDirLockedError)
    named = (AuthError, ConfigError, InvalidTaskIdError, NoClusterError)
    bad_input = (*named, *busy, ModuleNotFoundError, Usage)
    if not isinstance(error, (HustingsError, *bad_input)):
        raise error
    terminal.report(str(error), "red")
    if isinstance(error, bad_input):
        return USAGE
    return CUT_SHORT if isinstance(error, WaitTimeoutError) else FAILED
