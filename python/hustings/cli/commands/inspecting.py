"""The commands that look inside of one task."""

from __future__ import annotations

import dataclasses
import json
import math
from argparse import ArgumentParser, Namespace
from typing import Any

from ..._client.insight import stack
from ..._client.insight.arguments import show_value
from ..._client.insight.description import MAX_TEXT, describe
from ...cluster import Cluster
from ..arguments import FAILED, OK, Run, add_flag, add_time, duration, whole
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
    print(json.dumps(_as_data(vars(found))) if arguments.json else found)
    return OK


def _as_data(value: Any, around: tuple[int, ...] = ()) -> Any:
    """Replace what JSON lacks by its text. An unpickled value may contain itself."""
    if (
        value is None
        or isinstance(value, (str, int))
        or (isinstance(value, float) and math.isfinite(value))
    ):
        return value
    inside = (*around, id(value))
    if isinstance(value, dict) and id(value) not in around:
        return {str(name): _as_data(item, inside) for name, item in value.items()}
    if isinstance(value, (list, tuple, set)) and id(value) not in around:
        return [_as_data(item, inside) for item in value]
    return show_value(value, MAX_TEXT)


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
