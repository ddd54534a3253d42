"""The parser of the command line, and the types of its arguments."""

from __future__ import annotations

import argparse
import importlib
import itertools
import math
from collections.abc import Callable, Iterable, Sequence
from typing import Any, NoReturn

from .._core import __version__
from . import terminal
from .help import GROUPS, MODULES, find_examples, format_examples, format_overview, paint_help

Group = argparse._ActionsContainer
Run = Callable[[argparse.Namespace], int]
"""Performs a command, and returns its exit code."""

OK, FAILED, USAGE, CUT_SHORT = 0, 1, 2, 3
MAX_SECONDS = 30 * 86_400.0
"""The longest time that a command waits or grants."""
MAX_PORT = 65_535
ID_HELP = "a task's id, or its last 4 or more digits"
_TIMES = "a time such as 30s, 5m or 1h30m"


class Usage(ValueError):
    """Bad input; one sentence."""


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

    def format_help(self, formatter: Any = None) -> str:
        """Overrides the one without groups, examples and colour."""
        if command := self.prog.partition(" ")[2]:
            examples = format_examples(find_examples(command))
            return paint_help(f"{super().format_help()}\n{examples}\n")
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


def make_parser(words: Sequence[str] | None = None) -> Parser:
    """Return the parser of all commands. Given the ``words`` of a command line, only its command
    gets arguments, so that no other group is imported."""
    parser = Parser(prog="hustings", description="A task cluster that elects its own leader.")
    parser.add_argument("--version", action="version", version=f"hustings {__version__}")
    commands = parser.add_subparsers(metavar="COMMAND", required=True)
    wanted = next((word for word in words or () if not word.startswith("-")), None)
    for module, group in zip(MODULES, GROUPS.values(), strict=True):
        for name, (summary, *_) in group.items():
            command = commands.add_parser(name, help=summary, description=summary)
            command.add_argument("--json", action="store_true", help="print JSON")
            if words is None or name == wanted:
                found = importlib.import_module(f".commands.{module}", __package__)
                define = getattr(found, f"define_{name.replace('-', '_')}")
                command.set_defaults(run=define(command))
    return parser


def run_of(module: str, function: str = "run") -> Run:
    """Return a function of a module of this package, which is imported only when it is called."""
    return lambda x: getattr(importlib.import_module(f".{module}", __package__), function)(x)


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


def add_tls(parser: argparse.ArgumentParser) -> None:
    """With which certificate one connects."""
    parser.add_argument(
        "--tls",
        metavar="FOLDER",
        help="this end's certificate, or the folder of `hustings certs init` (default: "
        "HUSTINGS_TLS; none: no TLS)",
    )


def add_flag(parser: Group, name: str, text: str) -> None:
    parser.add_argument(name, action="store_true", help=text)


def add_list(parser: Group, name: str, metavar: str, text: str) -> None:
    """Add an option that may be repeated."""
    parser.add_argument(name, action="append", default=[], metavar=metavar, help=text)


def add_time(
    parser: Group, name: str, text: str, default: object = None, read: Any = seconds
) -> None:
    parser.add_argument(name, type=read, default=default, metavar="TIME", help=text)
