"""What the commands print for people: it fits a terminal and tells nodes apart."""

from __future__ import annotations

import json
import re
import sys
import warnings
from collections.abc import Callable
from typing import Any

import pytest

import fault_tasks
import hustings as hs
from harness import run_command
from hustings import cli
from hustings.cli import table, top
from hustings.cli.commands import watching
from hustings.history.members import Snapshot
from rows import IDS


@pytest.fixture
def use_terminal(monkeypatch: pytest.MonkeyPatch) -> Callable[[int], None]:
    """Makes standard output a terminal of so many columns, without colour."""

    def use(columns: int) -> None:
        monkeypatch.setattr(sys.stdout, "isatty", lambda: True)
        monkeypatch.setenv("COLUMNS", str(columns))
        monkeypatch.setenv("NO_COLOR", "1")

    return use


def make_status(names: list[str]) -> dict[str, Any]:
    load = {"cpu_available": 1.0, "memory_available": 1.0}
    members = [
        {
            "id": identity,
            "name": name,
            "address": "192.168.100.100:17400",
            "voter": True,
            "alive": True,
            "draining": i == 0,
            "score": 0.5,
            "slots": 16,
            "running": 16,
            "queued": 10_000 - i,
            "load": load,
        }
        for i, (name, identity) in enumerate(zip(names, IDS.values(), strict=False))
    ]
    leader = members[0]["id"]
    return {"members": members, "leader_node": leader, "term": 1, "voters": 5, "counters": {}}


@pytest.mark.parametrize("stem", ["n", "tasks-voter-", "a-very-long-name-of-a-machine-", "机器"])
def test_lines_fit_and_names_differ(stem: str, use_terminal: Callable[[int], None]) -> None:
    use_terminal(80)
    names = [f"{stem}{i}" for i in range(12)]
    status = make_status(names)
    live = top.draw(status, None, 0.0, [f"12:00:00  {name} joined" for name in names])
    members = watching._member_lines(Snapshot.from_status(status))
    for lines in (live.splitlines()[3:15], members[1:]):
        assert max(map(table.width_of, lines)) <= 80
        assert len({line.split()[0] for line in lines}) == 12
        queued = [line.split().index(str(10_000 - i)) for i, line in enumerate(lines)]
        assert len(set(queued)) == 1, "the order is that of the numbers"
    assert all("192.168.100.100:17400" in line for line in members[1:])
    assert live.splitlines()[-1].endswith(f"{names[0]} joined"), "the newest first"


@pytest.mark.parametrize("columns", [None, 40, 60, 200])
def test_only_what_does_not_fit_a_terminal_is_cut(
    columns: int | None, use_terminal: Callable[[int], None], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("COLUMNS", "40")  # says nothing about a pipe
    if columns:
        use_terminal(columns)
    names = [f"{'long-' * 18}{i}" for i in range(3)]
    status = make_status(names)
    members = watching._member_lines(Snapshot.from_status(status))
    for text in (top.draw(status, None, 0.0), "\n".join(members)):
        assert columns is None or max(map(table.width_of, text.splitlines())) <= columns
        assert all(name in text for name in names) == (columns in (None, 200))
        assert "draining" in text


def test_colour_does_not_move_columns(
    use_terminal: Callable[[int], None], monkeypatch: pytest.MonkeyPatch
) -> None:
    use_terminal(80)
    status = make_status(["a", "b"])
    plain = top.draw(status, None, 0.0).splitlines()[1:]
    monkeypatch.delenv("NO_COLOR")
    monkeypatch.setenv("TERM", "xterm")
    coloured = top.draw(status, None, 0.0)
    assert "\x1b[32malive\x1b[0m" in coloured
    assert re.sub(r"\x1b\[\d+m", "", coloured).splitlines()[1:] == plain


def test_a_long_name_is_cut_in_the_middle() -> None:
    assert table.shorten("tasks-voter-0", 13) == "tasks-voter-0"
    assert table.shorten("tasks-voter-0", 8) == "tas..r-0"
    assert table.width_of(table.shorten("机器机器机器机器", 9)) <= 9


@pytest.mark.slow
def test_what_the_commands_print_fits_and_begins_with_the_newest(
    cluster: hs.Cluster, use_terminal: Callable[[int], None], capsys: pytest.CaptureFixture[str]
) -> None:
    there = ("--connect", cluster.members()[0].address)
    tasks = [cluster.submit(fault_tasks.echo, text) for text in "abc"]
    assert [task.result(30) for task in tasks] == ["a", "b", "c"]
    use_terminal(80)
    asking = [(command, *there) for command in ("status", "members", "tasks", "events")]
    for command in (*asking, ("config", "show")):
        with warnings.catch_warnings():  # the command replaces how they are shown
            code = cli.main(command)
        shown = capsys.readouterr()
        assert code == 0, shown.err
        assert max(map(table.width_of, shown.out.splitlines())) <= 80, shown.out
        assert "Member(" not in shown.out
    one = json.loads(run_command("tasks", "--limit", "1", "--json", *there).stdout)
    newest = max(cluster.tasks(), key=lambda task: float(task["submitted_at"]))
    assert one[0]["submitted_at"] == newest["submitted_at"]
    events = run_command("events", *there).stdout.splitlines()
    times = [line[:14] for line in events]
    assert times == sorted(times, reverse=True)
