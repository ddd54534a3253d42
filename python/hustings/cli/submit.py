"""``hustings submit``: calls a registered task once, many times, or at a steady rate, and counts
the outcomes."""

from __future__ import annotations

import argparse
import json
import shlex
import sys
import time
from collections import Counter
from typing import Any

from .._base.json_text import TooDeepError, parse_json
from .._base.text_file import decode_text, read_text
from .._client.submission import Submission, check_options
from .._core import Future
from .._serialization.typed import as_json
from ..errors import ConfigError, WaitTimeoutError
from ..future import as_completed
from . import terminal
from .arguments import CUT_SHORT, FAILED, OK
from .commands.connection import connect
from .json_values import as_data

MAX_COUNT = 1_000_000
MAX_RATE = 1e6
"""Calls per second that may be asked for."""
MAX_ARGUMENTS_BYTES = 64 << 20
"""Of arguments in a file or on standard input."""
MAX_SHOWN = 5
"""Failures printed in full."""


def read_arguments(words: list[str]) -> str:
    """The text of the arguments: as given, in a file (``@FILE``), or on standard input (``-``)."""
    if len(words) > 1:
        example = shlex.quote(json.dumps(words, ensure_ascii=False))
        raise ConfigError(f"ARGS: {len(words)} words; give one, a JSON list: {example}")
    [text] = words
    if text == "-":
        return decode_text(sys.stdin.buffer.read(MAX_ARGUMENTS_BYTES + 1), "standard input")
    if text == "@":
        raise ConfigError("ARGS '@': give @FILE")
    return read_text(text[1:], MAX_ARGUMENTS_BYTES) if text.startswith("@") else text


def check(arguments: argparse.Namespace) -> dict[str, Any]:
    """Refuses what is out of bounds before a cluster is asked; returns the options of the calls."""
    count, rate = arguments.count, arguments.rate
    if not 1 <= count <= MAX_COUNT:
        raise ConfigError(f"--count {count}: give 1 to {MAX_COUNT}")
    if rate is not None and not 0 < rate <= MAX_RATE:
        raise ConfigError(f"--rate {rate}: give more than 0 and at most {MAX_RATE:.0f} per second")
    given = {"retries": arguments.retries, "timeout": arguments.task_timeout}
    options = {name: value for name, value in given.items() if value is not None}
    codec = "safe" if arguments.typed else "json"
    options |= {"idempotent": arguments.idempotent, "codec": codec}
    try:
        check_options(options)
    except (TypeError, ValueError) as error:
        raise ConfigError(f"--{str(error).replace('timeout=', 'task-timeout=', 1)}") from None
    return options


def parse_call(text: str) -> tuple[list[Any], dict[str, Any]]:
    """Arguments out of JSON: a list, an object (by name), or one value."""
    try:
        value = parse_json(text)
    except TooDeepError as error:
        raise ConfigError(f"ARGS: {error}") from None
    except ValueError as error:
        raise ConfigError(
            f"ARGS {text[:60]!r} is not JSON ({error}); e.g. '[1, 2]', '{{\"x\": 1}}' or '\"text\"'"
        ) from None
    if isinstance(value, list):
        return value, {}
    return ([], value) if isinstance(value, dict) else ([value], {})


def run(arguments: argparse.Namespace) -> int:
    """Checks the call, and only then connects."""
    args, kwargs = parse_call(read_arguments(arguments.args or ["[]"]))
    options = check(arguments)
    if arguments.typed:
        args, kwargs = [*map(as_json, args)], {k: as_json(x) for k, x in kwargs.items()}
    with connect(arguments) as cluster:
        return _submit(cluster.options(**options), arguments, args, kwargs)


def _submit(
    where: Submission, arguments: argparse.Namespace, args: list[Any], kwargs: dict[str, Any]
) -> int:
    """Submits and waits; 0 if every task returned a value, 1 if one did not, 3 if the wait ended
    first."""
    count, rate = arguments.count, arguments.rate
    began = time.monotonic()
    futures: list[Future[Any]] = []
    outcomes: Counter[str] = Counter()
    failures: list[str] = []
    cut_short = ""
    try:
        for i in range(count):
            if rate is not None:
                time.sleep(max(0.0, began + i / rate - time.monotonic()))
            futures.append(where.submit(arguments.task, *args, **kwargs))
        show = count > 1 and not arguments.json
        for future in as_completed(futures, timeout=arguments.wait, progress=show):
            error = None if future.cancelled() else future.exception()
            outcomes[future.state] += 1
            if error is not None and len(failures) < MAX_SHOWN:
                failures.append(f"{type(error).__name__}: {error}")
    except WaitTimeoutError:
        cut_short = f"no outcome after {arguments.wait:g} s (--wait)"
    except KeyboardInterrupt:
        cut_short = "interrupted"
    left = [str(future.task_id) for future in futures if not future.done()] if cut_short else []
    if left:
        outcomes["unfinished"] = len(left)
    _print(arguments, futures, outcomes, failures, left, time.monotonic() - began)
    if cut_short:
        more = f" and {len(left) - MAX_SHOWN} more (--json: all)" if len(left) > MAX_SHOWN else ""
        told = f"; these go on: {', '.join(left[:MAX_SHOWN])}{more}; see: hustings why ID"
        terminal.report(f"{cut_short}{told if left else ''}", "yellow")
        return CUT_SHORT
    return OK if outcomes["succeeded"] == count else FAILED


def _print(
    arguments: argparse.Namespace,
    futures: list[Future[Any]],
    outcomes: Counter[str],
    failures: list[str],
    left: list[str],
    seconds: float,
) -> None:
    value = None
    if len(futures) == 1 and futures[0].state == "succeeded":
        value = as_data(futures[0].result())
    if arguments.json:
        row = {"outcomes": dict(outcomes), "seconds": round(seconds, 3), "failures": failures}
        if left:
            row["unfinished"] = left
        if len(futures) == 1:
            row |= {"task_id": futures[0].task_id, "result": value}
        print(json.dumps(row))
        return
    if len(futures) == 1 and not failures and outcomes["succeeded"]:
        print(json.dumps(value))
        return
    summary = ", ".join(f"{name} {number}" for name, number in sorted(outcomes.items()))
    many = "1 task" if len(futures) == 1 else f"{len(futures)} tasks"
    print(f"{many} in {seconds:.2f} s: {summary}")
    for line in failures:
        print(f"  {terminal.escape(line)}", file=sys.stderr)
