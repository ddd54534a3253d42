"""The commands that show settings and complete commands."""

from __future__ import annotations

import json
from argparse import ArgumentParser, Namespace

from ...errors import ConfigError
from .. import terminal
from ..arguments import (
    OK,
    Run,
    make_parser,
)


def define_config(p: ArgumentParser) -> Run:
    p.add_argument("what", choices=["show"])
    p.add_argument("--profile", help="lan (default), lan_fast, wan, ci, raft, classic")
    return _config


def _config(arguments: Namespace) -> int:
    from ... import config

    config.print_knobs(arguments.profile, as_json=arguments.json, width=terminal.width())
    return OK


def define_completion(parser: ArgumentParser) -> Run:
    parser.add_argument("shell", choices=["bash", "zsh", "tcsh"])
    return _completion


def _completion(arguments: Namespace) -> int:

    try:
        import shtab  # type: ignore[import-not-found,unused-ignore]
    except ImportError:
        raise ConfigError("completion needs shtab: pip install shtab") from None
    script = str(shtab.complete(make_parser(), shell=arguments.shell))
    print(json.dumps({"shell": arguments.shell, "script": script}) if arguments.json else script)
    return OK
