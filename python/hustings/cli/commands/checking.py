"""The command that says what a deploy would do."""

from __future__ import annotations

import contextlib
import dataclasses
import json
import os
from argparse import ArgumentParser, Namespace

from ..arguments import FAILED, OK, Run, Usage, add_flag, add_list, add_time, duration
from .connection import add_connect, connect


def define_check(parser: ArgumentParser) -> Run:
    add_list(parser, "--tasks", "MODULE", "the new code, as for a node")
    add_list(parser, "--skip", "PATTERN", "functions that other nodes run, e.g. 'gpu.*'")
    files = parser.add_mutually_exclusive_group()
    files.add_argument("--save", metavar="FILE", help="also write the calls and journals there")
    files.add_argument("--journals", metavar="FILE", help="check such a file instead of a cluster")
    add_time(parser, "--replay-timeout", "for each replay (default 30s)", 30.0, read=duration)
    add_flag(parser, "--allow-pickle", "read pickled values: that runs their code")
    add_connect(parser)
    return _check


def _check(arguments: Namespace) -> int:
    from ...testing import checking

    if not arguments.tasks:
        raise Usage("give --tasks MODULE")
    with contextlib.ExitStack() as stack:
        source = arguments.journals or stack.enter_context(connect(arguments))
        # Each replay repeats the prints of its workflow.
        stack.enter_context(contextlib.redirect_stdout(stack.enter_context(open(os.devnull, "w"))))
        report = checking.check(
            source,
            arguments.tasks,
            save=arguments.save,
            skip=arguments.skip,
            allow_pickle=arguments.allow_pickle,
            replay_timeout=arguments.replay_timeout,
        )
    findings = [dataclasses.asdict(x) for x in report.findings]
    row = {"replayed": report.replayed, "bound": report.bound, "findings": findings}
    row["not_known"] = +report.not_known
    print(json.dumps(row) if arguments.json else report)
    return OK if report else FAILED
