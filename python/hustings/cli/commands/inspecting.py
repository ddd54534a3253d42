"""The commands that look inside of one task."""

from __future__ import annotations

import dataclasses
import json
from argparse import ArgumentParser, Namespace

from ..._client.insight import stack
from ..._client.insight.description import describe
from ...cluster import Cluster
from ..arguments import FAILED, OK, Run, add_flag, add_time, duration, whole
from ..json_values import as_data
from .connection import about_one_task


def define_show(parser: ArgumentParser) -> Run:
    parser.add_argument(
        "--steps", type=whole(0, 100_000), default=200, metavar="N", help="the latest (default 200)"
    )
    add_flag(parser, "--allow-pickle", "show pickled values: that runs their code")
    return about_one_task(parser, _show)


def _show(cluster: Cluster, task: str, arguments: Namespace) -> int:
    found = describe(
        cluster._client, task, arguments.timeout, arguments.steps, arguments.allow_pickle
    )
    print(json.dumps(as_data(vars(found))) if arguments.json else found)
    return OK


def define_stack(parser: ArgumentParser) -> Run:
    return about_one_task(parser, _stack)


def _stack(cluster: Cluster, task: str, arguments: Namespace) -> int:
    found = stack.take(cluster._client, task, arguments.timeout)
    print(json.dumps(dataclasses.asdict(found)) if arguments.json else found)
    return FAILED if found.problem else OK


def define_profile(parser: ArgumentParser) -> Run:
    add_time(parser, "--seconds", "how long (default 5s)", 5.0, read=duration)
    return about_one_task(parser, _profile)


def _profile(cluster: Cluster, task: str, arguments: Namespace) -> int:
    found = stack.profile(cluster._client, task, arguments.seconds, arguments.timeout)
    print(json.dumps(dataclasses.asdict(found)) if arguments.json else found)
    return OK if found.samples else FAILED
