"""Help, suggestions, colour, durations, and the environment of the command."""

from __future__ import annotations

import os
import re
import shlex
import socket
import sys
import time
import warnings
from collections.abc import Iterator
from pathlib import Path

import pytest

import hustings as hs
from harness import run_command
from hustings import cli
from hustings.cli import help, node, sim
from hustings.cli.arguments import Parser
from hustings.cli.commands import tasks

PARSER = cli.make_parser()
COLOUR = re.compile(r"\x1b\[\d+m")
Capture = pytest.CaptureFixture[str]


@pytest.fixture(autouse=True)
def restore_warnings() -> Iterator[None]:
    """``cli.main`` replaces how warnings are shown."""
    with warnings.catch_warnings():
        yield


def run(line: str, capsys: Capture) -> tuple[object, str, str]:
    """The exit code, standard output and standard error of a command, in this process."""
    code: object
    try:
        code = cli.main(shlex.split(line))
    except SystemExit as ended:
        code = ended.code
    return code, *capsys.readouterr()


def walk(parser: Parser) -> Iterator[Parser]:
    for below in parser.commands.values():
        yield below
        yield from walk(below)


def test_every_command_is_in_one_group_and_has_valid_examples() -> None:
    assert sorted(name for group in help.GROUPS.values() for name in group) == sorted(
        PARSER.commands
    )
    for parser in walk(PARSER):
        examples = help.find_examples(parser.prog.removeprefix("hustings "))
        assert examples, f"{parser.prog} has no example in help.GROUPS"
        for example in examples:
            assert f"\n  hustings {example}\n" in parser.format_help()
            PARSER.parse_args(shlex.split(example))
    for example in help.FIRST_STEPS:
        PARSER.parse_args(shlex.split(example))


def test_a_bare_command_prints_the_grouped_help(capsys: Capture) -> None:
    code, out, err = run("", capsys)
    assert (code, err) == (0, "")
    assert all(f"\n{title}:\n" in out for title in (*help.GROUPS, "Examples"))
    assert all(f"\n  {name} " in out for name in PARSER.commands)
    assert run("--help", capsys) == run("help", capsys) == (0, out, "")
    assert run("help certs node", capsys) == run("certs node --help", capsys)


@pytest.mark.parametrize(
    ("line", "meant"),
    [
        ("stauts", "status"),
        ("help stauts", "status"),
        ("--verison", "--version"),
        ("certs nod", "node"),
        ("schedules pasue x", "pause"),
        ("tasks --state faild", "failed"),
        ("status --conect=x", "--connect"),
        ("status -json", "--json"),
        ("submit x --js --cuont 3", "--count"),
        ("certs node a h --ca x --ot y", "--out"),
        ("xyzzy", None),
        ("status --xy", None),
    ],
)
def test_a_typo_gets_a_suggestion(line: str, meant: str | None, capsys: Capture) -> None:
    code, out, err = run(line, capsys)
    assert (code, out, err.count("\n")) == (2, "", 1)
    assert re.findall(r"did you mean '(.*?)'\?", err) == ([meant] if meant else [])


@pytest.mark.parametrize("line", ["", "drain --help", "stauts", "why 7"])
def test_only_a_terminal_gets_colour_unless_it_is_switched_off(
    line: str, capsys: Capture, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("TERM", "xterm")
    monkeypatch.setenv("NO_COLOR", "")
    _, out, err = plain = run(line, capsys)
    assert "\x1b" not in out + err
    written, other = (sys.stdout, sys.stderr) if out else (sys.stderr, sys.stdout)
    monkeypatch.setattr(other, "isatty", lambda: True)
    assert run(line, capsys) == plain
    monkeypatch.setattr(written, "isatty", lambda: True)
    coloured = "".join(run(line, capsys)[1:])
    assert coloured != COLOUR.sub("", coloured) == out + err
    for variable, value in (("NO_COLOR", "1"), ("TERM", "dumb")):
        with monkeypatch.context() as patch:
            patch.setenv(variable, value)
            assert run(line, capsys) == plain


@pytest.mark.parametrize(
    ("line", "text", "value"),
    [
        ("status --timeout", "500ms", 0.5),
        ("up --timeout", "2m", 120),
        ("down --grace", "1m30s", 90),
        ("node --grace", "5m", 300),
        ("drain n1 --grace", "1h", 3_600),
        ("remove n1 --grace", "1d", 86_400),
        ("submit x --wait", "5m", 300),
        ("submit x --task-timeout", "52w", 364 * 86_400),
        ("top --interval", "2s", 2),
        ("bench --seconds", "1m", 60),
        ("sim --seconds", "2m", 120),
        ("sim --mtbf", "1m", 60),
        ("sim --mttr", "100ms", 0.1),
        ("sim --hours", "90m", 1.5),
        ("certs client a --ca x --out y --days", "2w", 14),
        ("certs token a h --ca x --at h:1 --days", "48h", 2),
    ],
)
def test_a_time_takes_units_and_a_plain_number_has_the_unit_of_its_option(
    line: str, text: str, value: float, capsys: Capture
) -> None:
    words = line.split()
    name = words[-1].removeprefix("--").replace("-", "_")
    assert getattr(PARSER.parse_args([*words, text]), name) == value
    assert getattr(PARSER.parse_args([*words, "7"]), name) == 7
    code, _, err = run(f"{line} 5x", capsys)
    assert (code, "'5x' is no number, nor a time such as" in err) == (2, True)


@pytest.mark.parametrize("days", ["36h", "-1", "1e30", "nan"])
def test_days_are_whole_and_bounded(days: str, capsys: Capture) -> None:
    code, _, err = run(f"certs client a --ca x --out y --days={days}", capsys)
    assert (code, "no whole number of days" in err) == (2, True)


def test_times_within_other_values_take_units() -> None:
    assert sim.parse_step("1m30s:delay:n1:n2:50ms") == (90, "delay", "n1", "n2", 0.05)
    asked = tasks._failed_filter(PARSER.parse_args(["failed", "--since=1w", "--until=1h30m"]))
    assert time.time() - asked["since"] == pytest.approx(604_800, abs=60)
    assert time.time() - asked["until"] == pytest.approx(5_400, abs=60)


@pytest.mark.parametrize("service", ["HUSTINGS", "HUSTINGS_VOTERS", "HUSTINGS_EU_1"])
def test_variables_of_a_kubernetes_service_are_ignored(
    service: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    before = hs.Config().resolved()
    for name, value in {
        "SERVICE_HOST": "127.0.0.1",
        "SERVICE_PORT": "7400",
        "SERVICE_PORT_LIVE_PAGE": "7480",
        "PORT": "tcp://127.0.0.1:7400",
        "PORT_7400_TCP": "tcp://127.0.0.1:7400",
        "PORT_7400_TCP_PROTO": "tcp",
        "PORT_7400_TCP_PORT": "7400",
        "PORT_7400_TCP_ADDR": "127.0.0.1",
        "PORT_53_UDP": "udp://127.0.0.1:53",
    }.items():
        monkeypatch.setenv(f"{service}_{name}", value)
    assert hs.Config().resolved() == before
    for mistaken in ("HUSTINGS_CONECT", "HUSTINGS_LIMITS__MEMBER", "HUSTINGS_PORT"):
        with monkeypatch.context() as patch:
            patch.setenv(mistaken, "7400")
            with pytest.raises(hs.ConfigError, match=f"{mistaken}: unknown setting"):
                hs.Config()


@pytest.mark.slow
def test_connect_reads_the_variable_unless_it_is_given_an_address(
    cluster: hs.Cluster, monkeypatch: pytest.MonkeyPatch, capsys: Capture
) -> None:
    first, second, _ = (member.address for member in cluster.members())
    monkeypatch.setenv("HUSTINGS_CONNECT", f"{first}, {second},")
    with hs.Cluster.connect() as connected:
        assert len(connected.members()) == 3
    assert first in run("members", capsys)[1]
    monkeypatch.setenv("HUSTINGS_CONNECT", "nonsense")
    hs.Cluster.connect(first).close()
    monkeypatch.setenv("HUSTINGS_CONNECT", ",")
    with pytest.raises(hs.ConfigError, match="or set HUSTINGS_CONNECT"):
        hs.Cluster.connect()


@pytest.mark.slow
def test_systemd_restarts_a_node_whose_port_is_taken_but_not_after_bad_input(
    tmp_path: Path,
) -> None:
    unit = Path(__file__).parents[3] / "examples/deploy/systemd/hustings@.service"
    lines = set(unit.read_text().splitlines())
    assert {"Type=notify", "Restart=on-failure", "RestartPreventExitStatus=2"} <= lines
    managed = {"NOTIFY_SOCKET": os.fspath(tmp_path / "notify")}
    with socket.create_server(("127.0.0.1", 0)) as taken:
        place = f"127.0.0.1:{taken.getsockname()[1]}"
        busy = run_command("node", "--listen", place, **managed)
    assert (busy.returncode, f"cannot listen on {place}" in busy.stderr) == (1, True), busy
    assert run_command("node", "--listen", "no-port", **managed).returncode == 2
    unknown = 'address "a:1": failed to lookup address information: Name or service not known'
    assert node._is_temporary(hs.InvalidAddressError(unknown))
