"""The ``hustings`` command: each command with its options, and the module that performs it.

Exit codes: 0 done, 1 failed, 2 bad input (a sentence), 3 cut short.
"""

from __future__ import annotations

import argparse
import json
import sys
import warnings
from collections.abc import Sequence
from typing import Any

from . import terminal
from .arguments import (
    ID_HELP,
    MAX_PORT,
    Parser,
    add_bench,
    add_certificate,
    add_certs,
    add_completion,
    add_connect,
    add_launchers,
    add_operator,
    add_places,
    add_recovery,
    add_sim,
    add_threads,
    add_top,
    duration,
    port,
    run_certs,
    seconds,
)

OK, FAILED, USAGE, CUT_SHORT = 0, 1, 2, 3
MAX_UP = 64
"""Nodes that one ``hustings up`` starts."""
_WITH_PROCESSES = ("node", "up", "down", "fetch", "demo", "bench")
"""Commands whose nodes are processes of their own."""


def main(argv: Sequence[str] | None = None) -> int:
    """Runs the command line ``argv`` and returns its exit code."""
    parser = _parser()
    words = list(sys.argv[1:] if argv is None else argv)
    for word in words:
        if any("\ud800" <= letter <= "\udfff" for letter in word):
            parser.error(f"{word!a} is not text in UTF-8")
    if not words or words[0] == "help":
        words = [*words[1:], "--help"]
    arguments = parser.parse_args(words)
    warnings.showwarning = _warn
    terminal.tolerate_encoding()
    try:
        if words[0] in _WITH_PROCESSES:
            from .._platform import require_processes

            require_processes(f"`hustings {words[0]}`", "start nodes with hs.Node in a script")
        from .._serialization import typed

        typed.shows_data = words[0] != "node"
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
    from .demo import DemoInputError

    busy = (BindError, DataDirLockedError)
    named = (AuthError, ConfigError, DemoInputError, InvalidTaskIdError, NoClusterError)
    bad_input = (*named, *busy, ModuleNotFoundError, Usage)
    if not isinstance(error, (HustingsError, *bad_input)):
        raise error
    terminal.report(str(error), "red")
    if isinstance(error, bad_input):
        return USAGE
    return CUT_SHORT if isinstance(error, WaitTimeoutError) else FAILED


class Usage(ValueError):
    """Bad input; one sentence."""


def _parser() -> Parser:
    """Return the parser of all commands. Each also needs a row in ``help.GROUPS``."""
    parser = Parser(prog="hustings", description="A task cluster that elects its own leader.")
    parser.add_argument("--version", action=_Version, nargs=0)
    commands = parser.add_subparsers(metavar="COMMAND", required=True)
    _add_demo(commands)
    _add_up(commands)
    _add_down(commands)
    _add_fetch(commands)
    _add_class(commands)
    _add_node(commands)
    _add_status(commands)
    _add_terminal(commands)
    _add_members(commands)
    _add_submit(commands)
    _add_why(commands)
    add_operator(lambda name, summary: _command(commands, name, None, summary), _connect)
    _add_sim(commands)
    _add_config(commands)
    add_recovery(lambda name, summary: _command(commands, name, None, summary), _connect)
    add_certs(_command(commands, "certs", run_certs, "certificates for several machines"))
    return parser


class _Version(argparse.Action):
    def __call__(self, parser: argparse.ArgumentParser, *_: Any) -> None:
        from .._core import __version__

        print(f"hustings {__version__}")
        parser.exit()


def _command(commands: Any, name: str, run: Any, summary: str) -> argparse.ArgumentParser:
    parser: argparse.ArgumentParser = commands.add_parser(name, help=summary, description=summary)
    parser.set_defaults(run=run)
    parser.add_argument("--json", action="store_true", help="print JSON")
    return parser


def _add_demo(commands: Any) -> None:
    p = _command(commands, "demo", _demo, "five nodes elect, work, lose their leader, finish")
    p.add_argument(
        "folder", nargs="?", help="a folder with .py files (default: the standard library)"
    )
    p.add_argument("--out", default=".", metavar="DIR", help="where the picture and the CSV go")
    p.add_argument(
        "--kill-entry", action="store_true", help="also kill the node the client first spoke to"
    )
    p.add_argument("--profile", default="ci", help="timing: ci (default), lan, lan_fast, wan")


def _demo(arguments: argparse.Namespace) -> int:
    from . import demo

    return demo.run(
        arguments.folder,
        out=arguments.out,
        kill_entry=arguments.kill_entry,
        profile=arguments.profile,
        as_json=arguments.json,
    )


def _add_up(commands: Any) -> None:
    p = _command(commands, "up", _up, "start nodes in the background: here, by SSH or by Slurm")
    p.add_argument(
        "n", type=int, nargs="?", metavar="N", help="how many (default 5; Slurm: at least 3)"
    )
    p.add_argument(
        "--tasks",
        action="append",
        default=[],
        metavar="MODULE",
        help="import it first, here and in runners, and register the tasks it leads to",
    )
    p.add_argument(
        "--allow-pickle", action="store_true", help="accept pickled functions and arguments"
    )
    add_threads(p)
    p.add_argument(
        "--data-dir", metavar="DIR", help="keep log and state below it (default: in memory only)"
    )
    p.add_argument(
        "--port", type=port, help="the first of N consecutive ports (default: free ones)"
    )
    p.add_argument("--metrics", type=port, metavar="PORT", help="the first port for Prometheus")
    p.add_argument("--http", type=port, metavar="PORT", help="the first port of the live pages")
    p.add_argument("--profile", help="timing: lan (default), lan_fast, ci, wan, raft, classic")
    p.add_argument(
        "--timeout",
        type=seconds,
        default=30.0,
        metavar="TIME",
        help="until a leader must be there (default 30s)",
    )
    add_launchers(p)


def _up(arguments: argparse.Namespace) -> int:
    from . import launch, up

    launch.check_options(arguments)
    if arguments.slurm or arguments.ssh is not None:
        return launch.up(arguments)
    arguments.n = 5 if arguments.n is None else arguments.n
    if not 1 <= arguments.n <= MAX_UP:
        raise Usage(f"N={arguments.n}: give 1 to {MAX_UP} nodes")
    for option in ("port", "metrics", "http"):
        if (getattr(arguments, option) or 0) + arguments.n - 1 > MAX_PORT:
            raise Usage(
                f"--{option} {getattr(arguments, option)}: {arguments.n} consecutive ports from "
                f"there go beyond {MAX_PORT}"
            )
    state = up.start(
        arguments.n,
        tasks=arguments.tasks,
        allow_pickle=arguments.allow_pickle,
        allow_threads=arguments.allow_threads,
        first_port=arguments.port,
        profile=arguments.profile,
        timeout=arguments.timeout,
        data_dir=arguments.data_dir,
        first_metrics_port=arguments.metrics,
        first_http_port=arguments.http,
    )
    if arguments.json:
        print(json.dumps(state))
    else:
        for node in state["nodes"]:
            log = terminal.escape(node["log"])
            print(f"{node['name']}  {node['address']}  pid {node['pid']}  log {log}")
        if arguments.http is not None:
            print(f"page: http://127.0.0.1:{arguments.http}/")
        again = ", ".join(state.get("started_again", ()))
        print(f"started again: {again}" if again else "", end="\n" if again else "")
        print(f"leader: {state['leader']}; stop them with: hustings down")
    return OK


def _add_down(commands: Any) -> None:
    p = _command(
        commands, "down", _down, "end the nodes that `hustings up` started, and only those"
    )
    p.add_argument("name", nargs="?", metavar="NAME", help="only this cluster of SSH or Slurm")
    p.add_argument(
        "--grace", type=seconds, default=10.0, metavar="TIME", help="before SIGKILL (default 10s)"
    )


def _down(arguments: argparse.Namespace) -> int:
    from .._launch.attachment import left_of
    from . import launch, up

    here = up.stop(arguments.grace) if arguments.name is None else {}
    launched, notes = launch.down(arguments.name, arguments.grace)
    ended = here | launched
    if arguments.json:
        print(json.dumps(ended))
    else:
        told = [f"{name}: {how}" for name, how in ended.items()]
        terminal.show("\n".join(told + notes) or "no node that `hustings up` started is running")
    return FAILED if "still running" in here.values() or left_of(launched) else OK


def _add_fetch(commands: Any) -> None:
    p = _command(commands, "fetch", _fetch, "copy the files that tasks have written on SSH hosts")
    p.add_argument(
        "name", nargs="?", metavar="NAME", help="or id (default: the last one started here)"
    )
    p.add_argument("--into", metavar="DIR", help="the folder for the copies (default: this one)")


def _fetch(arguments: argparse.Namespace) -> int:
    from . import launch

    paths = launch.fetch(arguments.name, arguments.into)
    if arguments.json:
        print(json.dumps(paths))
    else:
        terminal.show("\n".join(paths) or "tasks have written no files")
    return OK


def _add_class(commands: Any) -> None:
    summary = "nodes for a class to kill, freeze, cut off and heal, on a page with buttons"
    p = _command(commands, "class", _class, summary)
    p.add_argument("n", type=int, nargs="?", default=5, metavar="N", help="how many (default 5)")
    p.add_argument(
        "--http", type=port, default=7480, metavar="PORT", help="where the page is (default 7480)"
    )
    p.add_argument("--profile", help="timing: lan (default), lan_fast, ci, wan, raft, classic")


def _class(arguments: argparse.Namespace) -> int:
    from . import lesson

    return lesson.run(
        arguments.n, port=arguments.http, profile=arguments.profile, as_json=arguments.json
    )


def _add_node(commands: Any) -> None:
    p = _command(commands, "node", _node, "run one node in the foreground")
    p.add_argument("--name", help="unique in the cluster (default: host and process id)")
    add_places(p)
    p.add_argument(
        "--voters", type=int, metavar="N", help="found a cluster of N voters, all in --join"
    )
    p.add_argument("--join", metavar="A,B,C", help="founders, or any nodes of a cluster to join")
    p.add_argument("--voter", action="store_true", help="ask to become a voter after joining")
    p.add_argument(
        "--tasks",
        action="append",
        default=[],
        metavar="MODULE",
        help="import it first, here and in runners, and register the tasks it leads to",
    )
    p.add_argument(
        "--initializer", metavar="MODULE:FUNCTION", help="call it in each runner before any task"
    )
    p.add_argument(
        "--slots", type=int, help="tasks at once; 0: none (default: the cores it may use)"
    )
    p.add_argument(
        "--exit-when-idle",
        type=seconds,
        metavar="TIME",
        help="a worker stops after so long without a task",
    )
    p.add_argument("--position", default="0,0", metavar="X,Y", help="where the node stands")
    p.add_argument(
        "--label",
        action="append",
        default=[],
        metavar="NAME=VALUE",
        help="what tasks may ask for by labels=",
    )
    p.add_argument(
        "--resource",
        action="append",
        default=[],
        metavar="NAME=AMOUNT",
        help="what tasks may ask for by resources=, besides slots",
    )
    p.add_argument(
        "--allow-pickle", action="store_true", help="accept pickled functions and arguments"
    )
    add_threads(p)
    p.add_argument(
        "--allow-faults", action="store_true", help="take fault calls: cut links, wrong clocks"
    )
    p.add_argument("--profile", help="timing: lan (default), lan_fast, ci, wan, raft, classic")
    p.add_argument("--config", metavar="FILE", help="knobs as TOML")
    p.add_argument(
        "--data-dir", metavar="DIR", help="keep log and state there (default: in memory only)"
    )
    p.add_argument(
        "--grace",
        type=seconds,
        default=30.0,
        metavar="TIME",
        help="for running tasks at SIGTERM (default 30s)",
    )
    add_certificate(p)


def _node(arguments: argparse.Namespace) -> int:
    from . import node

    return node.run(arguments)


def _connect(arguments: argparse.Namespace, allow_pickle: bool = False) -> Any:
    import os

    from ..cluster import Cluster
    from . import launch, up

    if arguments.cluster is not None:
        return launch.attach(arguments.timeout, arguments.cluster)
    addresses = [a for given in arguments.connect for a in given.split(",") if a]
    # Without addresses, Cluster.connect reads the variable.
    if not addresses and not os.environ.get("HUSTINGS_CONNECT", "").strip(", "):
        addresses = up.addresses()
        if not addresses and launch.has_default():
            return launch.attach(arguments.timeout)
        if not addresses and (names := launch.names()):
            raise Usage(f"no default cluster: give --cluster with one of {', '.join(names)}")
        if not addresses:
            raise Usage(
                "no cluster: give --connect HOST:PORT, set HUSTINGS_CONNECT, or start one with: "
                "hustings up 3"
            )
    return Cluster.connect(
        *addresses, tls=arguments.tls, allow_pickle=allow_pickle, timeout=arguments.timeout
    )


def _add_status(commands: Any) -> None:
    p = _command(commands, "status", _status, "who leads, who is there, what is done")
    add_connect(p)


def _status(arguments: argparse.Namespace) -> int:
    from . import admin

    with _connect(arguments) as cluster:
        return admin.print_status(cluster, arguments.json, arguments.tls)


def _add_terminal(commands: Any) -> None:
    p = _command(commands, "top", _top, "a live view of scores, queues and rates")
    add_top(p)
    add_connect(p)
    add_bench(_command(commands, "bench", None, "measure a cluster on this machine"))
    p = _command(commands, "completion", _completion, "print what completes commands in a shell")
    add_completion(p)


def _top(arguments: argparse.Namespace) -> int:
    from . import top

    top.check(arguments.interval, arguments.count)
    with _connect(arguments) as cluster:
        return top.run(cluster, arguments.interval, arguments.count, as_json=arguments.json)


def _completion(arguments: argparse.Namespace) -> int:
    from ..errors import ConfigError

    try:
        import shtab  # type: ignore[import-not-found,unused-ignore]
    except ImportError:
        raise ConfigError("completion needs shtab: pip install shtab") from None
    script = str(shtab.complete(_parser(), shell=arguments.shell))
    print(json.dumps({"shell": arguments.shell, "script": script}) if arguments.json else script)
    return OK


def _add_members(commands: Any) -> None:
    p = _command(commands, "members", _members, "every member: who votes, who is there, its load")
    add_connect(p)


def _members(arguments: argparse.Namespace) -> int:
    from . import admin

    with _connect(arguments) as cluster:
        return admin.print_members(cluster, as_json=arguments.json)


def _add_submit(commands: Any) -> None:
    p = _command(commands, "submit", _submit, "submit a registered task, once or at a rate")
    p.add_argument("task", help="the registered name, e.g. app.tasks.square")
    p.add_argument(
        "args",
        nargs="*",
        default=[],
        metavar="args",
        help='JSON: [1, 2], {"x": 1}, or one value; @FILE: read it there, -: from standard input',
    )
    p.add_argument("--count", type=int, default=1, metavar="N", help="how many (default 1)")
    p.add_argument(
        "--rate", type=float, metavar="R", help="per second (default: as fast as possible)"
    )
    p.add_argument(
        "--retries", type=int, metavar="N", help="further attempts (default: as it declares)"
    )
    p.add_argument(
        "--task-timeout",
        type=duration,
        metavar="TIME",
        help="how long one attempt may take (default: as it declares)",
    )
    p.add_argument(
        "--idempotent",
        action="store_true",
        help="it may run twice at once: stragglers get a copy elsewhere",
    )
    p.add_argument(
        "--wait",
        type=seconds,
        default=60.0,
        metavar="TIME",
        help="for the last outcomes (default 60s)",
    )
    add_connect(p)


def _submit(arguments: argparse.Namespace) -> int:
    from . import submit

    args, kwargs = submit.parse_call(submit.read_arguments(arguments.args or ["[]"]))
    options = submit.check(arguments)
    with _connect(arguments) as cluster:
        options = submit.fit_to_level(options, cluster._client.status()["feature_level"])
        return submit.run(cluster.options(**options), arguments, args, kwargs)


def _add_why(commands: Any) -> None:
    p = _command(commands, "why", _why, "why a task is where it is, and what happened to it")
    p.add_argument("task_id", metavar="ID", help=ID_HELP)
    add_connect(p)


def _why(arguments: argparse.Namespace) -> int:
    from dataclasses import asdict

    from . import admin

    admin.check_id(arguments.task_id)
    with _connect(arguments) as cluster:
        why, events = cluster.why(arguments.task_id), cluster.history(arguments.task_id)
    if arguments.json:
        print(json.dumps({**asdict(why), "history": [asdict(event) for event in events]}))
    else:
        lines = [f"{why.kind}: {why}", *(f"  {event}" for event in events)]
        print("\n".join(map(terminal.escape, lines)))
    return FAILED if why.kind in ("unknown", "no_quorum") else OK


def _add_sim(commands: Any) -> None:
    p = _command(commands, "sim", _sim, "simulate a cluster: elections, faults, the same by seed")
    add_sim(p)


def _sim(arguments: argparse.Namespace) -> int:
    from . import sim

    return sim.run(arguments)


def _add_config(commands: Any) -> None:
    p = _command(commands, "config", _config, "show every knob with its value, bounds and meaning")
    p.add_argument("what", choices=["show"])
    p.add_argument("--profile", help="lan (default), lan_fast, wan, ci, raft, classic")


def _config(arguments: argparse.Namespace) -> int:
    from .. import config

    config.print_knobs(arguments.profile, as_json=arguments.json, width=terminal.width())
    return OK
