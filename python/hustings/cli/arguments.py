"""The options of commands: how they are read and refused, and which there are. Imports nothing
heavy, as ``--help`` needs it."""

from __future__ import annotations

import argparse
import itertools
import math
from collections.abc import Callable, Iterable, Sequence
from typing import Any, NoReturn

from . import terminal
from .help import add_examples, format_overview, paint_help

MAX_SECONDS = 30 * 86_400.0
"""The longest time that a command waits or grants."""
MAX_PORT = 65_535
ID_HELP = "a task's id, or its last 4 or more digits"
_TIMES = "a time such as 30s, 5m or 1h30m"


class Parser(argparse.ArgumentParser):
    """Says what is wrong in one sentence, with a suggestion for a typo, and ends with exit code 2.
    Options may stand between the words of a command."""

    _is_mixing = False
    _words: Sequence[str] = ()

    def __init__(self, **options: Any) -> None:
        super().__init__(**options)
        self.color = False  # from Python 3.14 on, argparse would add colours to ours

    @property
    def commands(self) -> dict[str, Parser]:
        """The parsers of the commands below this one, by name."""
        below = (a.choices for a in self._actions if isinstance(a, argparse._SubParsersAction))
        return next(below, {})

    def parse_known_args(self, args: Any = None, namespace: Any = None) -> Any:
        """Overrides the one that takes no word after an option where a word may be missing."""
        if self._is_mixing:
            return super().parse_known_args(args, namespace)
        self._words = args or ()
        parse = super().parse_known_args if self.commands else self.parse_known_intermixed_args
        self._is_mixing = True
        try:
            found, unknown = parse(args, namespace)
        finally:
            self._is_mixing = False
        if unknown:
            self.error(f"unrecognized arguments: {' '.join(unknown)}")
        return found, []

    def format_help(self) -> str:
        """Overrides the one without groups, examples and colour."""
        if command := self.prog.partition(" ")[2]:
            return paint_help(add_examples(super().format_help(), command))
        summaries = {name: parser.description or "" for name, parser in self.commands.items()}
        return paint_help(format_overview(self.description or "", summaries))

    def error(self, message: str) -> NoReturn:
        """Overrides the one that prints the usage first."""
        told = message.removeprefix("argument ")
        if told.startswith("unrecognized arguments"):
            told += self._find_typo()[1]
        elif told.startswith("the following arguments are required"):
            # argparse reports what is missing first, but a mistyped option is then the cause.
            word, suggestion = self._find_typo()
            told = f"unrecognized arguments: {word}{suggestion}" if suggestion else told
        terminal.report(f"{told} (see {self.prog} --help)", "red", f"{self.prog}:")
        self.exit(2)

    def _check_value(self, action: argparse.Action, value: Any) -> None:
        # Overridden because argparse lists all choices, and suggests one only from Python 3.14 on.
        choices = action.choices
        if choices and value not in choices and (suggestion := _suggest(str(value), choices)):
            raise argparse.ArgumentError(action, f"invalid choice: {value!r}{suggestion}")
        super()._check_value(action, value)

    def _find_typo(self) -> tuple[str, str]:
        """Return the first unknown option that resembles a known one, and the suggestion."""
        known = [option for option in self._option_string_actions if option.startswith("--")]
        own = itertools.takewhile(lambda w: w != "--" and w not in self.commands, self._words)
        for word in (word.partition("=")[0] for word in own):
            is_unknown = word.startswith("-") and not any(o.startswith(word) for o in known)
            if is_unknown and (suggestion := _suggest(word, known)):
                return word, suggestion
        return "", ""


def _suggest(word: str, known: Iterable[str]) -> str:
    """Return the suggestion for a mistyped command, choice or option, or an empty text."""
    import difflib

    # Without the dashes, which would make any two short options similar.
    names = {name.lstrip("-"): name for name in known}
    close = difflib.get_close_matches(word.lstrip("-").lower(), names, n=1)
    return f"; did you mean {names[close[0]]!r}?" if close else ""


def whole(least: int, most: int) -> Callable[[str], int]:
    """The type of an argument that is a whole number in these bounds."""

    def read(text: str) -> int:
        try:
            value = int(text)
        except ValueError:
            value = least - 1
        if not least <= value <= most:
            raise argparse.ArgumentTypeError(
                f"{_shown(text)} is no whole number from {least} to {most}"
            )
        return value

    return read


def duration(text: str, unit_s: float = 1.0) -> float:
    """The type of an argument that is a time whose bounds the command checks: a number of units of
    ``unit_s`` seconds, or text such as ``15m``."""
    from .._base.durations import parse_duration  # --help starts faster without it

    try:
        return parse_duration(text, unit_s)
    except ValueError:
        raise argparse.ArgumentTypeError(f"{_shown(text)} is no number, nor {_TIMES}") from None


def seconds(text: str) -> float:
    """The type of an argument that is a time from 0 to :data:`MAX_SECONDS`, or ``inf`` for that."""
    value = duration(text)
    if value == math.inf:
        return MAX_SECONDS
    if not 0 <= value <= MAX_SECONDS:
        raise argparse.ArgumentTypeError(
            f"{_shown(text)} is no number from 0 to {MAX_SECONDS:.0f}, nor a time of up to "
            f"{MAX_SECONDS / 86_400:g}d"
        )
    return value


def hours(text: str) -> float:
    """The type of an argument that is a time, where a plain number means hours."""
    return duration(text, 3_600.0)


def days(text: str) -> int:
    """The type of an argument that is a whole number of days: ``90``, or text such as ``12w``."""
    value = duration(text, 86_400.0)
    if not (value.is_integer() and 0 <= value < 2**31):
        raise argparse.ArgumentTypeError(f"{_shown(text)} is no whole number of days in bounds")
    return int(value)


port = whole(1, MAX_PORT)


def place(text: str) -> str:
    """The type of an address that is only passed on, so that nothing else would refuse it."""
    host, _, number = text.rpartition(":")
    if not host or not number.isdecimal() or not 1 <= int(number[:6]) <= MAX_PORT:
        raise argparse.ArgumentTypeError(f"{_shown(text)} is not of the form HOST:PORT")
    return text


def _shown(text: str) -> str:
    return repr(text if len(text) <= 40 else text[:30] + "...")


def add_connect(
    parser: argparse.ArgumentParser, cluster_help: str = "instead: a cluster of SSH or Slurm"
) -> None:
    """Where the cluster is."""
    parser.add_argument(
        "--connect",
        action="append",
        default=[],
        metavar="HOST:PORT",
        help="any node (default: HUSTINGS_CONNECT, else the nodes of `hustings up`)",
    )
    parser.add_argument("--cluster", metavar="NAME", help=cluster_help)
    parser.add_argument(
        "--timeout", type=seconds, default=10.0, metavar="TIME", help="for an answer (default 10s)"
    )
    add_tls(parser)


def add_launchers(parser: argparse.ArgumentParser) -> None:
    """The options of ``hustings up`` for other machines."""
    both = parser.add_argument_group("on other machines, where pickle is always allowed")
    both.add_argument("--name", help="for `down`, --cluster and attach() (default: default)")
    both.add_argument("--slots", type=int, help="tasks at once on each node (default: its cores)")
    both.add_argument("--voters", type=int, metavar="N", help="how many nodes vote")
    many: dict[str, Any] = {"action": "append", "default": []}
    both.add_argument("--env", **many, metavar="NAME[=VALUE]", help="a variable for the nodes")
    both.add_argument("--setup", **many, metavar="COMMAND", help="run first: 'module load gcc'")
    both.add_argument("--folder", metavar="DIR", help="for data and logs (default: below home)")
    ssh = parser.add_argument_group("by SSH")
    ssh.add_argument("--ssh", metavar="A,B,C", help="start a node on each of these hosts")
    ssh.add_argument("--package", **many, metavar="NAME", help="install it there by uv or pip")
    ssh.add_argument("--requirements", metavar="FILE", help="install these there too")
    ssh.add_argument(
        "--host-option", **many, metavar="HOST:NAME=VALUE", help="for one host: b:slots=4"
    )
    ssh.add_argument("--python", metavar="PATH", help="the interpreter there (default: search)")
    ssh.add_argument("--wheel", metavar="FILE", help="hustings for hosts of another platform")
    ssh.add_argument("--ssh-option", **many, metavar="WORDS", help="for ssh: --ssh-option='-p 22'")
    slurm = parser.add_argument_group("by Slurm")
    slurm.add_argument("--slurm", action="store_true", help="run each node in a job")
    slurm.add_argument(
        "--max-nodes", type=int, metavar="N", help="grow to so many while tasks wait"
    )
    slurm.add_argument("--time", metavar="TIME", help="of each job: 4h or 4:00:00 (default 1h)")
    slurm.add_argument("--sbatch", **many, metavar="WORDS", help="for sbatch: --sbatch=--mem=8G")
    slurm.add_argument(
        "--idle-timeout", type=seconds, metavar="TIME", help="until a spare node ends (default 5m)"
    )


def add_threads(parser: argparse.ArgumentParser) -> None:
    """Whether tasks may run inside a node."""
    parser.add_argument(
        "--allow-threads",
        action="store_true",
        help='run tasks with run_in="thread" in threads of the node itself, not in processes',
    )


def add_recovery(new_command: NewCommand, connect: Connect) -> None:
    """Add ``force-new-cluster``, ``backup`` and ``restore``."""

    def force(arguments: argparse.Namespace) -> int:
        from . import recovery

        if arguments.data_dir is not None:
            return recovery.force_directory(arguments)
        with connect(arguments, False) as cluster:
            return recovery.force_running(cluster, arguments)

    def backup(arguments: argparse.Namespace) -> int:
        from . import recovery

        with connect(arguments, False) as cluster:
            return recovery.backup(cluster, arguments)

    def restore(arguments: argparse.Namespace) -> int:
        from . import recovery

        return recovery.restore(arguments)

    p = new_command("force-new-cluster", "continue from the latest log after a majority was lost")
    p.set_defaults(run=force)
    p.add_argument(
        "data_dir", nargs="?", metavar="DIR", help="instead: the data directory of a stopped voter"
    )
    p.add_argument(
        "--lost", action="append", default=[], metavar="A,B", help="voters that will not return"
    )
    add_connect(p, "instead: a cluster of SSH or Slurm; with DIR: the id of the cluster to end")
    p = new_command("backup", "write all that a running cluster holds into one file")
    p.set_defaults(run=backup)
    p.add_argument("file", metavar="FILE", help="it is replaced once the backup is complete")
    add_connect(p)
    p = new_command("restore", "make the data directory of a new cluster from a backup")
    p.set_defaults(run=restore)
    p.add_argument("file", metavar="FILE", help="from `hustings backup`")
    p.add_argument("--data-dir", required=True, metavar="DIR", help="a new or empty folder")


def add_places(p: argparse.ArgumentParser) -> None:
    """Where a node listens, where others reach it, and where it can be looked at."""
    p.add_argument("--listen", default="127.0.0.1:7400", metavar="HOST:PORT")
    p.add_argument("--advertise", metavar="HOST:PORT", help="where others reach it, if elsewhere")
    p.add_argument(
        "--listen-clients",
        metavar="HOST:PORT",
        help="a listener for clients alone; --listen is for nodes alone then",
    )
    p.add_argument(
        "--advertise-clients", metavar="HOST:PORT", help="where clients reach it, if elsewhere"
    )
    p.add_argument("--metrics", metavar="HOST:PORT", help="serve /metrics for Prometheus there")
    p.add_argument(
        "--metrics-open",
        action="store_true",
        help="let other machines read the metrics: in plain text, without a password",
    )
    p.add_argument("--http", metavar="HOST:PORT", help="serve the live page there, read-only")
    p.add_argument(
        "--http-open",
        action="store_true",
        help="let other machines see the page: in plain text, without a password",
    )
    p.add_argument(
        "--http-tls",
        metavar="FOLDER",
        help="inside TLS: the certificate of a client, with which the page asks its cluster",
    )
    p.add_argument(
        "--http-failures",
        action="store_true",
        help="show messages, tracebacks and output of failed tasks also on a page that is open to "
        "other machines, or of a cluster with TLS",
    )
    p.add_argument(
        "--http-start",
        metavar="COMMAND",
        help="what starts a node that is gone, for the page to show: {name} and {host} stand for "
        "the node's, e.g. 'ssh {host} sudo systemctl start hustings@{name}'",
    )
    p.add_argument(
        "--otlp",
        metavar="URL",
        help="send spans of traced tasks to that OpenTelemetry collector, by OTLP over gRPC "
        "(default: OTEL_EXPORTER_OTLP_ENDPOINT)",
    )


def add_top(parser: argparse.ArgumentParser) -> None:
    """The options of ``hustings top``."""
    parser.add_argument(
        "--interval", type=duration, default=1.0, metavar="TIME", help="between views (default 1s)"
    )
    parser.add_argument(
        "--count", type=int, metavar="N", help="so often, then end (default: until Ctrl-C)"
    )


def add_completion(parser: argparse.ArgumentParser) -> None:
    """The arguments of ``hustings completion``."""
    parser.add_argument("shell", choices=["bash", "zsh", "tcsh"])


def add_bench(parser: argparse.ArgumentParser) -> None:
    """The options of ``hustings bench``, and what runs it."""
    parser.set_defaults(run=run_bench)
    parser.add_argument("--nodes", type=int, default=3, metavar="N", help="voters (default 3)")
    parser.add_argument(
        "--workers", type=int, default=0, metavar="N", help="more nodes (default 0)"
    )
    parser.add_argument("--slots", type=int, help="callbacks at once on a node (default: by cores)")
    parser.add_argument("--disk", action="store_true", help="keep state on disk, in a new folder")
    parser.add_argument("--data-dir", metavar="DIR", help="keep state there: the disk to measure")
    parser.add_argument(
        "--run-in", choices=["process", "thread"], default="process", help="where tasks run"
    )
    parser.add_argument("--tasks", type=int, default=50_000, metavar="N", help="a round (50000)")
    parser.add_argument("--rounds", type=int, default=5, metavar="N", help="of each (default 5)")
    parser.add_argument(
        "--seconds",
        type=duration,
        default=3.0,
        metavar="TIME",
        help="at each rate, where latency is measured (default 3s)",
    )
    parser.add_argument(
        "--sections",
        default="throughput,latency,fanout,payload",
        help="of throughput,latency,fanout,payload,pools; all but the last by default",
    )
    parser.add_argument("--out", metavar="FILE", help="writes the figures there as JSON too")


def run_bench(arguments: argparse.Namespace) -> int:
    """``hustings bench``."""
    from . import bench

    return bench.run(arguments)


# --- certificates ---------------------------------------------------------------------------------


def run_certs(arguments: argparse.Namespace) -> int:
    """Performs them."""
    from . import certificates

    return certificates.run(arguments)


def add_certs(parser: argparse.ArgumentParser) -> None:
    """The commands below ``hustings certs``."""
    commands = parser.add_subparsers(dest="what", metavar="WHAT", required=True)
    p = _certs_command(commands, "init", "make the authority of a new cluster in FOLDER")
    p.add_argument("folder", metavar="FOLDER")
    p = _certs_command(commands, "node", "a certificate for a node")
    p.add_argument("name", metavar="NAME", help="its name in the cluster")
    _add_hosts(p)
    _add_issuing(p)
    p = _certs_command(commands, "client", "a certificate for a script: tasks and their outcomes")
    p.add_argument("name", metavar="NAME", help="a word for people")
    _add_issuing(p)
    p = _certs_command(
        commands, "admin", "a certificate for an operator: also drain, remove, handover"
    )
    p.add_argument("name", metavar="NAME", help="a word for people")
    _add_issuing(p)
    p = _certs_command(commands, "token", "a token by which one node gets its certificate, once")
    p.add_argument("name", metavar="NAME", help="the node's name in the cluster")
    _add_hosts(p)
    _add_admission(p, "15m")
    p.add_argument("--days", type=days, default=365, help="how long its certificate lasts")
    p = _certs_command(commands, "worker-token", "a token for any number of workers")
    _add_admission(p, "24h")
    p.add_argument(
        "--lasts", type=duration, default="1h", metavar="TIME", help="each certificate (default 1h)"
    )
    _add_authority(_certs_command(commands, "tokens", "list the tokens of workers"))
    p = _certs_command(commands, "revoke", "end admission and renewal with a token of workers")
    p.add_argument("token", metavar="ID", help="from `hustings certs tokens`")
    _add_authority(p)
    p = _certs_command(commands, "show", "whose certificate lies in FOLDER, and when it expires")
    p.add_argument("folder", metavar="FOLDER")


def _add_hosts(parser: argparse.ArgumentParser) -> None:
    parser.add_argument(
        "hosts",
        nargs="*",
        metavar="HOST",
        help="its addresses without port; only earlier releases check them",
    )


def _add_authority(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("--ca", required=True, metavar="FOLDER", help="the authority's folder")


def _add_admission(parser: argparse.ArgumentParser, ttl: str) -> None:
    _add_authority(parser)
    parser.add_argument(
        "--at",
        required=True,
        type=place,
        metavar="HOST:PORT",
        help="where a node admits: its --admit",
    )
    parser.add_argument(
        "--ttl",
        type=duration,
        default=ttl,
        metavar="TIME",
        help=f"how long it admits (default {ttl})",
    )


def _certs_command(commands: Any, name: str, summary: str) -> argparse.ArgumentParser:
    parser: argparse.ArgumentParser = commands.add_parser(name, help=summary, description=summary)
    # What was given before the word counts too, so there is no default here.
    parser.add_argument("--json", action="store_true", default=argparse.SUPPRESS, help="print JSON")
    return parser


def _add_issuing(parser: argparse.ArgumentParser) -> None:
    _add_authority(parser)
    parser.add_argument(
        "--out", required=True, metavar="FOLDER", help="where ca.pem, cert.pem and key.pem go"
    )
    parser.add_argument("--days", type=days, default=365, help="how long it lasts (default 365)")


def add_tls(parser: argparse.ArgumentParser) -> None:
    """With which certificate one connects."""
    parser.add_argument(
        "--tls",
        metavar="FOLDER",
        help="this end's certificate, from `hustings certs` (default: HUSTINGS_TLS; none: no TLS)",
    )


def add_certificate(parser: argparse.ArgumentParser) -> None:
    """A node's certificate, and how it admits others."""
    add_tls(parser)
    parser.add_argument(
        "--token",
        metavar="TOKEN",
        help="get the certificate into --tls first, by a token of `hustings certs token` "
        "(@FILE: read it there; default: HUSTINGS_TOKEN)",
    )
    parser.add_argument(
        "--admit", metavar="HOST:PORT", help="admit nodes with a token here; needs --ca"
    )
    parser.add_argument(
        "--ca", metavar="FOLDER", help="the authority's folder: renew the certificates of members"
    )


# --- commands of an operator ----------------------------------------------------------------------


Connect = Callable[[argparse.Namespace, bool], Any]
"""Connects to the cluster that is asked, with or without pickle."""
NewCommand = Callable[[str, str], argparse.ArgumentParser]
"""Makes the parser of a command, by its name and summary."""


def add_operator(new_command: NewCommand, connect: Connect) -> None:
    """Adds the commands."""
    for fill, name, summary in (
        (_add_events, "events", "what happened: elections, members, steals, faults"),
        (_add_tasks, "tasks", "the tasks the cluster holds"),
        (_add_failed, "failed", "failed tasks, by function and error; with an ID all about one"),
        (_add_retry, "retry", "run failed tasks again, as new ones"),
        (_add_requeue, "requeue", "end the attempts of running tasks, and start them again"),
        (_add_cancel, "cancel", "cancel tasks"),
        (_add_result, "result", "print the result of a task"),
        (_add_output, "output", "print what a finished task printed and logged"),
        (_add_pause, "pause", "start no task of a function until it is resumed"),
        (_add_resume, "resume", "start the tasks of a paused function again"),
        (_add_signal, "signal", "send a value to a task that waits for it"),
        (_add_schedules, "schedules", "what runs again and again: list, pause, run now, remove"),
        (_add_cache, "cache", "the stored results of cached calls: list, clear"),
        (_add_remove, "remove", "remove a member for good; its work goes elsewhere"),
        (_add_drain, "drain", "have a node hand back its work and take no more"),
        (_add_undrain, "undrain", "have a drained node take work again"),
        (_add_handover, "handover", "move leadership to another voter"),
    ):
        parser = new_command(name, summary)
        run = fill(parser)
        add_connect(parser)
        parser.set_defaults(run=_runner(run, connect))


def _runner(run: str, connect: Connect) -> Callable[[argparse.Namespace], int]:
    def call(arguments: argparse.Namespace) -> int:
        from . import admin

        admin.check(run, arguments)
        with connect(arguments, getattr(arguments, "reads_pickle", False)) as cluster:
            admin.complete_ids(cluster, arguments)
            return int(getattr(admin, run)(cluster, arguments))

    return call


def _add_events(parser: argparse.ArgumentParser) -> str:
    parser.add_argument(
        "--kind", action="append", default=[], help="only these, e.g. became_leader (repeatable)"
    )
    parser.add_argument("--node", metavar="NAME", help="only those of that node, by name or id")
    parser.add_argument("--last", type=whole(1, 10**9), metavar="N", help="at most the last N")
    parser.add_argument(
        "--all", action="store_true", help="also the scores and loads, several a second"
    )
    parser.add_argument("--follow", action="store_true", help="go on until Ctrl-C")
    return "print_events"


def _add_tasks(parser: argparse.ArgumentParser) -> str:
    states = ("pending", "assigned", "succeeded", "failed", "cancelled", "quarantined", "expired")
    parser.add_argument("--state", choices=states, help="only those")
    _add_selection(parser, "only those")
    parser.add_argument(
        "--limit", type=whole(1, 99_999), default=100, metavar="N", help="at most (default 100)"
    )
    return "print_tasks"


def _add_selection(parser: argparse.ArgumentParser, many: str) -> None:
    parser.add_argument("--name", help=f"{many} of this function, e.g. app.tasks.square or square")
    parser.add_argument("--key", help=f"{many} with this key")


def _add_failed_filter(parser: argparse.ArgumentParser, many: str) -> None:
    parser.add_argument("task_ids", nargs="*", metavar="ID", help=ID_HELP)
    _add_selection(parser, many)
    parser.add_argument("--node", metavar="NAME", help=f"{many} that this node ran last")
    parser.add_argument(
        "--since", metavar="WHEN", help=f"{many} that failed since: 15m, 12h, 3d, 2026-01-31T18:00"
    )
    parser.add_argument("--until", metavar="WHEN", help=f"{many} that failed until then")


def _add_failed(parser: argparse.ArgumentParser) -> str:
    _add_failed_filter(parser, "only those")
    parser.add_argument(
        "--limit", type=whole(1, 100_000), default=1000, metavar="N", help="look at (default 1000)"
    )
    parser.add_argument(
        "--allow-pickle", action="store_true", help="show pickled arguments: that runs their code"
    )
    return "print_failed"


def _add_retry(parser: argparse.ArgumentParser) -> str:
    _add_failed_filter(parser, "all")
    parser.add_argument("--resume", action="store_true", help="continue at the step that failed")
    return "retry"


def _add_requeue(parser: argparse.ArgumentParser) -> str:
    parser.add_argument("task_ids", nargs="+", metavar="ID", help=ID_HELP)
    return "requeue"


def _add_cancel(parser: argparse.ArgumentParser) -> str:
    parser.add_argument("task_ids", nargs="*", metavar="ID", help=ID_HELP)
    _add_selection(parser, "all")
    parser.add_argument("--kill", action="store_true", help="also those that run")
    return "cancel"


def _add_result(parser: argparse.ArgumentParser) -> str:
    _add_output(parser)
    parser.add_argument(
        "--allow-pickle",
        action="store_true",
        dest="reads_pickle",
        help="show a pickled result: that runs its code",
    )
    return "print_result"


def _add_output(parser: argparse.ArgumentParser) -> str:
    parser.add_argument("task_ids", nargs=1, metavar="ID", help=ID_HELP)
    parser.add_argument(
        "--wait",
        type=seconds,
        default=0.0,
        metavar="TIME",
        help="for its end (default: not at all)",
    )
    return "print_output"


def _add_pause(parser: argparse.ArgumentParser) -> str:
    parser.add_argument("name", help="the function's full name, e.g. app.tasks.square")
    return "pause"


def _add_resume(parser: argparse.ArgumentParser) -> str:
    _add_pause(parser)
    return "resume"


def _add_signal(parser: argparse.ArgumentParser) -> str:
    parser.add_argument("task_ids", nargs=1, metavar="ID", help=ID_HELP)
    parser.add_argument("name", help="the name in the task's ctx.wait_for(name)")
    parser.add_argument("value", nargs="?", default="null", help="as JSON (default: null)")
    return "signal"


def _add_schedules(parser: argparse.ArgumentParser) -> str:
    parser.add_argument(
        "what",
        nargs="?",
        choices=("list", "pause", "resume", "run", "remove"),
        default="list",
        help="what to do (default: list)",
    )
    parser.add_argument("name", nargs="?", help="the schedule's name")
    return "schedules"


def _add_cache(parser: argparse.ArgumentParser) -> str:
    parser.add_argument(
        "what",
        nargs="?",
        choices=("list", "clear"),
        default="list",
        help="what to do (default: list)",
    )
    parser.add_argument("name", nargs="?", help="only those of this function")
    return "cache"


def _add_remove(parser: argparse.ArgumentParser) -> str:
    parser.add_argument("node", help="its name, id or address")
    parser.add_argument(
        "--grace",
        type=seconds,
        default=10.0,
        metavar="TIME",
        help="for its running tasks (default 10s)",
    )
    return "remove"


def _add_drain(parser: argparse.ArgumentParser) -> str:
    parser.add_argument("node", help="its name, id or address")
    parser.add_argument(
        "--grace",
        type=seconds,
        default=30.0,
        metavar="TIME",
        help="for its running tasks (default 30s)",
    )
    return "drain"


def _add_undrain(parser: argparse.ArgumentParser) -> str:
    parser.add_argument("node", help="its name, id or address")
    return "undrain"


def _add_handover(parser: argparse.ArgumentParser) -> str:
    parser.add_argument(
        "node", nargs="?", help="its name, id or address (default: the best of the others)"
    )
    return "hand_over"


# --- hustings sim ---------------------------------------------------------------------------------


def add_sim(parser: argparse.ArgumentParser) -> None:
    """The options of the command."""
    parser.add_argument("--nodes", type=int, default=5, help="voters, 1 to 9 (default 5)")
    parser.add_argument("--seed", type=int, default=0, help="the same seed, the same run")
    parser.add_argument(
        "--seconds", type=duration, default=60.0, metavar="TIME", help="virtual time (default 60s)"
    )
    parser.add_argument(
        "--hours",
        type=hours,
        metavar="N",
        help="instead: schedules and waiting tasks for N virtual hours of faults, on all cores",
    )
    parser.add_argument("--profile", help="lan (default), lan_fast, wan, ci, raft, classic")
    parser.add_argument(
        "--at",
        action="append",
        default=[],
        metavar="T:ACTION[:NODE...]",
        help='e.g. --at 5:kill:leader --at "8:partition:n1,n2:n3,n4,n5" --at 12:heal',
    )
    parser.add_argument("--tasks", type=float, default=0.0, metavar="N", help="tasks a second (0)")
    parser.add_argument("--workers", type=int, default=0, help="nodes that only work (0)")
    parser.add_argument("--failing-disks", action="store_true", help="simulate disks that can fail")
    parser.add_argument("--mtbf", type=duration, metavar="TIME", help="mean time between failures")
    parser.add_argument(
        "--mttr", type=duration, metavar="TIME", default=5.0, help="and to repair (default 5s)"
    )
    parser.add_argument("--kinds", default="kill", help="what fails: kill,freeze,partition")
    parser.add_argument("--plot", metavar="FILE", help="draws the elections into this file")
    parser.add_argument(
        "--replay", metavar="FILE", help="a page that plays the elections, e.g. out.html"
    )
