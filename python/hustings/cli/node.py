"""``hustings node``: one node in the foreground until SIGTERM, SIGHUP or Ctrl-C."""

from __future__ import annotations

import argparse
import contextlib
import json
import os
import shlex
import signal
import sys
import threading
import time
from pathlib import Path

from .. import _core, certs, loads
from .._base import logs
from .._base.text_file import read_text
from .._client.registry import import_initializer
from .._local import release
from .._platform import files, log_streams, orphans
from .._platform.signals import CUT_SHORT, SignalWaiter, exit_after
from ..config import Config, read_toml
from ..errors import (
    AuthError,
    BindError,
    ConfigError,
    DataDirLockedError,
    HustingsError,
    InvalidAddressError,
    StorageError,
)
from ..node import Node
from ..options import check_labels, check_resources
from . import reloading, terminal, voter_folder
from .arguments import OK
from .service import ServiceManager

JOIN_CHECK_S = 0.5
TOKEN_LIMIT_BYTES = 4_096
"""Of a file with a join token."""
NODE_FAILED = 0
"""What the waiter returns when the node ended by itself; no signal has that number."""
_AS_GIVEN = (
    "listen advertise listen_clients advertise_clients voters voter tasks slots allow_pickle "
    "allow_threads allow_faults external_store data_dir metrics metrics_open http http_open "
    "http_tls http_failures http_values http_start otlp admit ca"
)
"""The options that ``Node`` takes as they are, under the same names."""


def run(arguments: argparse.Namespace) -> int:
    """Runs the node; 0 if its stop cut nothing off, else 3."""
    log_streams.protect()  # before a pipe can get the number of a closed stream
    waiter = SignalWaiter()  # from here on a signal asks, and does not end us
    orphans.collect()
    release.keep()
    _core.share_arenas()
    manager = ServiceManager()
    try:
        with contextlib.ExitStack() as cleanup:
            return _serve(arguments, _certificate(arguments, cleanup), waiter, manager, cleanup)
    except HustingsError as error:
        if manager.is_present and _is_temporary(error):
            # Exit code 1: the unit does not restart a node after 2, which means bad input.
            raise HustingsError(str(error)) from error
        raise


def _is_temporary(error: HustingsError) -> bool:
    """Whether the same command may succeed later: when another process has ended, the machine has
    its address, or DNS answers."""
    if isinstance(error, InvalidAddressError):
        return "failed to lookup address" in str(error)
    return isinstance(error, (BindError, DataDirLockedError))


def _serve(
    arguments: argparse.Namespace,
    tls: str | None,
    waiter: SignalWaiter,
    manager: ServiceManager,
    cleanup: contextlib.ExitStack,
) -> int:
    config = _config(arguments.config, arguments.profile)
    if arguments.exit_when_idle is not None and _votes(arguments):
        raise ConfigError("--exit-when-idle: only for workers (--join without --voter or --voters)")
    if arguments.reload:
        reloading.check(arguments.tasks, allow_threads=arguments.allow_threads)
        os.environ["HUSTINGS_RELOADS"] = "1"
    if arguments.data_dir is None and _votes(arguments) and not arguments.in_memory:
        arguments.data_dir = voter_folder.default_dir(arguments.listen, arguments.name)
    if needs_claim := voter_folder.needs_claim(arguments.data_dir):
        config = config._with({"limits.shared_data_dir": True})
    node = _node(arguments, config, tls)
    if needs_claim:
        cleanup.enter_context(voter_folder.claimed(arguments.data_dir))
        cleanup.callback(node.abort)  # it must write no more when the claim is released
    address = node.bind()
    if waiter.came:
        node.abort()  # it is no member yet: there is nothing to hand over
        return OK
    resumed = node.founded
    node.notify_failure(waiter.descriptor)
    logs.prints_failures = True
    logs.leave_task_records_to_runners()
    node.enter()
    if arguments.reload:
        cleanup.enter_context(
            reloading.watching(node._node, arguments.tasks, allow_pickle=arguments.allow_pickle)
        )
    if arguments.json:
        print(json.dumps(_ready(node, arguments.data_dir)), flush=True)
    else:
        what = "resumes its cluster" if resumed else _describe(arguments)
        many = "1 task" if node.task_count == 1 else f"{node.task_count} tasks"
        data = f"; data in {terminal.escape(arguments.data_dir)}" if arguments.data_dir else ""
        line = f"node {node.name} listens on {address}, {what}; {many}{_looks(node)}{data}"
        print(line, flush=True)
    manager.ready(node)
    if arguments.exit_when_idle is not None:
        threading.Thread(
            target=_stop_when_idle, args=(node, arguments.exit_when_idle), daemon=True
        ).start()
    caught = waiter.wait()
    if caught == NODE_FAILED:
        if _needs_fresh_start(node.failure, arguments):
            # Exit code 1, so that a supervisor starts it again.
            raise HustingsError(str(node.failure)) from node.failure
        raise node.failure or StorageError(f"node {node.name} ended by itself")
    waiter.on_next(lambda: _hurry(node, waiter))
    manager.stopping()
    print(
        f"node {node.name} stops: running tasks have {arguments.grace:g} s (again to hand them "
        "back now)",
        file=sys.stderr,
        flush=True,
    )
    whole = node.stop(arguments.grace)
    waiter.finish()
    return OK if whole else CUT_SHORT


def _needs_fresh_start(failure: BaseException | None, arguments: argparse.Namespace) -> bool:
    """Whether a worker's certificate has expired, or its cluster was founded anew and no data
    directory ties it to the earlier one."""
    is_replaced = "belongs to cluster" in str(failure) and arguments.data_dir is None
    return isinstance(failure, AuthError) or is_replaced


def _stop_when_idle(node: Node, limit_s: float) -> None:
    """Stop the node in order, as SIGTERM does, once it was a member without a task for so long."""
    while True:
        with contextlib.suppress(HustingsError):
            node.wait_ready(JOIN_CHECK_S)
            break
        time.sleep(JOIN_CHECK_S)  # a refused node answers at once
    time.sleep(limit_s)  # idle_s counts from the start, which may be long before the join
    with contextlib.suppress(HustingsError):  # it has stopped for another reason
        while (left_s := limit_s - node._single.status()["idle_s"]) > 0:
            time.sleep(left_s)
        print(f"node {node.name} had no task for {limit_s:g} s", file=sys.stderr, flush=True)
        os.kill(os.getpid(), signal.SIGTERM)


def _node(arguments: argparse.Namespace, config: Config | None, tls: str | None) -> Node:
    try:
        labels = check_labels(dict(_pairs("--label", arguments.label)))
        resources = check_resources(_resources(arguments.resource), cpu=False)
    except ValueError as error:
        raise ConfigError(str(error)) from None
    return Node(
        arguments.name,
        join=_join(arguments.join),
        initializer=arguments.initializer and import_initializer(arguments.initializer),
        position=_position(arguments.position),
        labels=labels,
        resources=resources,
        idle=loads.measured(own_process=True),
        config=config,
        tls=tls,
        **{name: getattr(arguments, name) for name in _AS_GIVEN.split()},
    )


def _ready(node: Node, data_dir: str | None) -> dict[str, object]:
    optional = {"metrics": node.metrics_address, "http": node.http_address, "data_dir": data_dir}
    return {
        "name": node.name,
        "address": node.address,
        "client_address": node.client_address,
        "id": node.id,
        "pid": os.getpid(),
        **{what: place for what, place in optional.items() if place is not None},
    }


def _looks(node: Node) -> str:
    apart = node.client_address != node.address
    clients = f"; clients at {node.client_address}" if apart else ""
    metrics = f"; metrics at http://{node.metrics_address}/metrics" if node.metrics_address else ""
    page = f"; page at http://{node.http_address}/" if node.http_address else ""
    return clients + metrics + page


def _certificate(arguments: argparse.Namespace, cleanup: contextlib.ExitStack) -> str | None:
    """The folder of this node's certificate, which a token may have to fill first."""
    folder = certs.check_folder(arguments.tls)
    token = _token(arguments.token)
    if token is None:
        return folder
    if folder is None and (_votes(arguments) or arguments.data_dir):
        raise ConfigError(
            "--token: say where the certificate goes (--tls FOLDER); a node that votes needs a "
            "token of its own, not that of workers"
        )
    folder = folder or cleanup.enter_context(files.held_folder("hustings-tls-"))
    if not certs.needs_certificate(folder):
        return folder  # it came for this token at an earlier start
    if token.startswith("@"):
        token = read_text(token[1:], TOKEN_LIMIT_BYTES)
    holder = certs.enrol(token, folder, arguments.name)
    print(f"certificate of {holder.name} in {folder}", file=sys.stderr, flush=True)
    return folder


def _token(argument: str | None) -> str | None:
    """The join token or its ``@FILE``, unless other users can read it."""
    variable = os.environ.pop("HUSTINGS_TOKEN", None)
    if argument is not None and not argument.startswith("@"):
        raise ConfigError(
            "--token: every user can read a command line; give --token @FILE, or set HUSTINGS_TOKEN"
        )
    token = argument or variable
    if token is not None and token.startswith("@") and files.is_readable_by_all(token[1:]):
        raise ConfigError(
            f"{token[1:]}: every user can read this token; chmod 600 {shlex.quote(token[1:])}"
        )
    return token


def _votes(arguments: argparse.Namespace) -> bool:
    return bool(arguments.voter or arguments.voters is not None or not arguments.join)


def _describe(arguments: argparse.Namespace) -> str:
    if arguments.voters is not None:
        return f"founds a cluster of {arguments.voters} voters"
    if arguments.join:
        return f"joins {arguments.join}"
    return "FOUNDS A CLUSTER OF ITS OWN (no --join, no --voters)"


def _config(path: str | None, profile: str | None) -> Config:
    if path is not None:
        read_toml(Path(path))  # refuses a bad file with the name that was given here
        os.environ["HUSTINGS_CONFIG"] = path
    return Config(profile=profile)


def _pairs(option: str, words: list[str]) -> list[tuple[str, str]]:
    for word in words:
        if "=" not in word:
            raise ConfigError(f"{option} {word!r}: give NAME=VALUE")
    return [(name, value) for name, _, value in (word.partition("=") for word in words)]


def _resources(words: list[str]) -> dict[str, float]:
    pairs = _pairs("--resource", words)
    try:
        return {name: float(amount) for name, amount in pairs}
    except ValueError:
        raise ConfigError(f"--resource {' '.join(words)}: give NAME=AMOUNT, a number") from None


def _join(text: str | None) -> str:
    """A variable that is not set must not make a node that was to join found a cluster."""
    if text is not None and not text.strip(" ,"):
        raise ConfigError(f"--join {text!r}: give the address of a node, or no --join")
    return text or ""


def _position(text: str) -> tuple[float, float]:
    try:
        x, y = (float(part) for part in text.split(","))
    except ValueError:
        raise ConfigError(f"--position {text!r}: give X,Y, e.g. 0,1.5") from None
    return x, y


def _hurry(node: Node, waiter: SignalWaiter) -> None:
    """At the second signal the grace is over, at the third the process ends as it is."""
    waiter.on_next(lambda: exit_after(node.abort))
    node.hurry()
