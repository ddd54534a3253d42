"""The commands that show the state and the history of a cluster."""

from __future__ import annotations

import json
import shlex
import textwrap
import time
from argparse import ArgumentParser, Namespace
from collections.abc import Mapping
from datetime import datetime, timezone
from typing import Any

from ..._client.insight.problems import Problems, sentence
from ..._client.insight.stack import show_seconds
from ..._client.schedules import Schedule
from ..._inspect.names import in_one_line
from ...cluster import Cluster
from ...errors import HustingsError
from ...history.events import KINDS, EventLog
from ...history.members import Member, Snapshot
from ...history.ordering import natural_order
from ...history.tasks import (
    describe_evicted,
)
from .. import recovery, table, terminal, top
from ..arguments import (
    Run,
    add_flag,
    add_time,
    duration,
    whole,
)
from ..certificates import show_date
from ..terminal import escape
from .connection import connected

Repeated = dict[tuple[Any, ...], dict[str, Any]]
"""Rows that were told, by what makes others their repetitions."""
REPEATED_US = 60_000_000
QUIET_S = 0.3
"""So long nothing new must come before what the nodes remember counts as told."""
LOOK_S = 0.1
NAME_COLUMNS = 12
_HANDOVER_S = 0.5
MAX_PROBLEMS = 6
MAX_LONGEST, LONG_S = 8, 5.0
"""``status`` lists so many of the tasks that have run for so long."""
PIPED_COLUMNS = 80
"""Where text is wrapped if the output is no terminal."""
STEADY = (
    "scored",
    "score_corrected",
    "loaded",
    "runner_ready",
    "peer_down",
    "peer_up",
    "peer_stopping",
)
"""Kinds of events that are frequent, or that every voter writes; shown only on request."""


def define_events(parser: ArgumentParser) -> Run:
    parser.add_argument(
        "--kind", action="append", default=[], help="only these, e.g. became_leader (repeatable)"
    )
    parser.add_argument("--node", metavar="NAME", help="only those of that node, by name or id")
    parser.add_argument("--last", type=whole(1, 10**9), metavar="N", help="at most the last N")
    add_flag(parser, "--all", "also the scores and loads, several a second")
    add_flag(parser, "--follow", "go on until Ctrl-C")
    return connected(parser, print_events, lambda x: EventLog(()).filter(*x.kind))


def print_events(cluster: Cluster, arguments: Namespace) -> int:
    """Prints what the nodes remember, the newest first, or with ``--follow`` in order, and then
    what happens from then on. JSON is always in order."""
    log = _pick(_remembered(cluster, arguments.timeout), arguments)
    rows = list(log)
    known: Repeated | None = None if arguments.json or arguments.all or arguments.kind else {}
    told = rows if known is None else fold_repeated(rows, known)
    shown = told[-arguments.last :] if arguments.last else told
    in_order = arguments.follow or arguments.json
    _print_rows(shown if in_order else shown[::-1], log, arguments.json)
    seen = {_key(row) for row in rows}
    while arguments.follow:
        time.sleep(LOOK_S)
        log = _pick(cluster.events, arguments)
        fresh = [row for row in log if _key(row) not in seen]
        seen.update(map(_key, fresh))
        fresh = fresh if known is None else fold_repeated(fresh, known)
        _print_rows(fresh, log, arguments.json)
    return 0


def fold_repeated(rows: list[dict[str, Any]], known: Repeated) -> list[dict[str, Any]]:
    """Voters without a majority poll and suspect each other again and again. What one of them
    repeats within a minute is one row, where it began, so that it does not bury who died. What is
    in ``known`` was told before."""
    told = []
    for row in rows:
        kind, key = row["kind"], (row["node"], row["term"], row["kind"], row["subject"])
        if kind in ("polled", "poll_lost"):
            key = (row["node"], row["term"], "poll", None)
        elif kind not in ("suspected", "false_suspicion"):
            told.append(row)
            continue
        first = known.get(key)
        if first is None or row["at_us"] - first["until_us"] > REPEATED_US:
            first = known[key] = {**row, "times": 0}
            told.append(first)
        if kind == "poll_lost":
            # How the poll ended says more than that it began.
            first.update({name: row[name] for name in ("kind", "subject", "detail", "cause")})
        first.update(times=first["times"] + (kind != "polled"), until_us=row["at_us"])
    return told


def _remembered(cluster: Cluster, timeout: float) -> EventLog:
    end, began_us = time.monotonic() + timeout, time.time() * 1e6
    log, known, quiet_until = cluster.events, 0, time.monotonic() + QUIET_S
    while time.monotonic() < (quiet_until if len(log) else end):
        time.sleep(LOOK_S)
        log = cluster.events
        # What happens meanwhile, several times a second, is no reason to wait on.
        old = sum(row["at_us"] < began_us for row in log)
        if old != known:
            known, quiet_until = old, min(end, time.monotonic() + QUIET_S)
    return log


def _pick(log: EventLog, arguments: Namespace) -> EventLog:
    kinds = arguments.kind or [kind for kind in KINDS if arguments.all or kind not in STEADY]
    return log.filter(*kinds, node=arguments.node)


def _key(row: dict[str, Any]) -> tuple[Any, ...]:
    return row["node"], row["seq"], row["at_us"]


def _print_rows(rows: list[dict[str, Any]], log: EventLog, as_json: bool) -> None:
    for row in rows:
        print(json.dumps(row) if as_json else _line(row, log), flush=True)


def _line(row: dict[str, Any], log: EventLog) -> str:
    at = datetime.fromtimestamp(row["at_us"] / 1e6)
    today = at.date() == datetime.now().date()
    when = at.isoformat(" ", "milliseconds")[11:] if today else at.strftime("%m-%d %H:%M:%S")
    told = []
    if row.get("times", 0) > 1:
        until = datetime.fromtimestamp(row["until_us"] / 1e6)
        told.append(f"{row['times']} times until {until:%H:%M:%S}")
    told += [log.name_of(row["subject"])] if row.get("subject") else []
    told += [log.name_of(row["detail"])] if row.get("detail") else []
    told += [f"term {row['term']}"] if row.get("term") else []
    told += [f"{name} {row[name]:.3g}" for name in ("score", "value") if row.get(name)]
    told += [f"task {row['task_id']}"] if row.get("task_id") else []
    name = in_one_line(log.name_of(row["node"]) or "-")
    name = table.shorten(name, NAME_COLUMNS) if terminal.width() else name
    name += " " * (NAME_COLUMNS - table.width_of(name))
    begin = f"{when:14}  {name}  {row['kind']:<16}  "
    return table.fit(
        (begin + table.fit(in_one_line(", ".join(told)), table.width_of(begin))).rstrip()
    )


def define_status(parser: ArgumentParser) -> Run:
    return connected(parser, lambda cluster, x: print_status(cluster, x.json, x.tls))


def print_status(cluster: Cluster, as_json: bool, tls: str | None = None) -> int:
    """Prints the leader, the quorum, members, faults and tasks. Exit code 1 if nobody leads."""
    status = _settled_status(cluster)
    now = Snapshot.from_status(status)
    faults = [str(fault) for fault in cluster.faults()]
    leader = now.leader
    problems, work = _find_problems(cluster, status, tls)
    need = recovery.find_need(cluster, status, tls) if leader is None else recovery.Need("")
    if need.command:  # all voters run, so it would not help to start one
        problems = [x for x in problems if x["kind"] != "no_majority"]
    second = recovery.find_second_history(cluster)
    if as_json:
        needed = need._asdict() if need.text else None
        status["problems"] = [{"kind": x["kind"], "text": sentence(x)} for x in problems]
        print(json.dumps({**status, "needed": needed, "second_history": second or None}))
        return 0 if leader is not None else 1
    for problem in problems[:MAX_PROBLEMS]:
        print(_wrap("problem", sentence(problem)))
        if problem["command"] or problem["kind"] == "missing_founders":
            print(_wrap("", problem["advice"]))
        if problem["command"]:
            print(" " * 8 + escape(shlex.join(["hustings", *problem["command"]])))
    if more := problems[MAX_PROBLEMS:]:
        print(_wrap("", f"hustings status --json lists {len(more)} more."))
    print(f"leader  {'none' if leader is None else f'{in_one_line(leader.name)}, term {now.term}'}")
    if now.succession:
        print(_wrap("next", ", ".join(now.succession)))
    print(f"quorum  {now.quorum}")
    if need.text and f"{need.text}." not in map(sentence, problems):
        print(_wrap("needed", need.text))
    if need.command:
        print(" " * 8 + escape(need.command))  # never wrapped, since it is copied
    if second and second != need.text:
        print(_wrap("warning", second))
    if status["recovery"]:
        print(_wrap("warning", recovery.describe_recovery(status["recovery"])))
    if full := [member["name"] for member in status["members"] if member["disk_full"]]:
        print(_wrap("disk", f"full on {', '.join(full)}"))
    for slow in status["slow"]:
        print(_wrap("slow", slow["text"]))
    print(f"level   {_level(status)}")
    for fault in faults:
        print(f"fault   {in_one_line(fault)}")
    counts = [f"{name.replace('_', ' ')} {count}" for name, count in now.counters.items() if count]
    print(_wrap("tasks", ", ".join(counts) or "none yet"))
    for name, count in status["missing_functions"].items():
        print(
            _wrap("missing", f"{name}: {count} waiting, and no node with slots has this function")
        )
    if status["callback_error"]:
        print(_wrap("job", f"{status['me']['name']}: {in_one_line(status['callback_error'])}"))
    for one in status["avoided_nodes"]:
        how = "cannot load" if one["cannot_load"] else "keeps failing"
        is_printed = any(one["error"] in sentence(x) for x in problems if x["kind"] == "not_loaded")
        error = "" if is_printed else f": {one['error']}"
        print(_wrap("avoided", f"{one['node']} {how} {one['function']}{error}"))
    for name, count in status["evicted_failures"].items():
        print(_wrap("evicted", f"{name or 'other functions'}: {describe_evicted(count)}"))
    for name, count in status["paused_functions"].items():
        print(_wrap("paused", f"{name}: {count} waiting"))
    for name, runs in status["paused_workflows"].items():
        example = f"such as {runs['task_id']}: {in_one_line(runs['difference'])}"
        print(_wrap("paused", f"{name}: {runs['tasks']} whose replay differs, {example}"))
    if dated := [m for m in now.members if m.certificate_expires_at]:
        print(_wrap("certs", _first_expiry(dated)))
    if leader is not None and (known := cluster.schedules()):
        print(_wrap("runs", _runs(known)))
    if (store := status["store"]) and (store["values"] or store["overfull"]):
        print(_wrap("values", _values(store, now)))
    print("\n" + "\n".join(_member_lines(now)))
    if status["clients"]:
        print("\n" + "\n".join(_client_lines(status)))
    if work:
        print("\n" + "\n".join(work))
    if status["limits"]:
        print("\n" + "\n".join(_limit_lines(status)))
    return 0 if leader is not None else 1


def _settled_status(cluster: Cluster) -> dict[str, Any]:
    """Return a status that is not from the middle of a handover, in which nodes seem gone."""
    began = time.monotonic()
    while True:
        status: dict[str, Any] = cluster._client.status()
        gone = [x for x in status["members"] if not x["alive"]]
        is_whole = status["leader_ready"] and not gone
        is_contradictory = (
            sum(x["voter"] for x in gone) + status["voters_reachable"] > status["voters"]
        )
        if is_whole or time.monotonic() - began > _HANDOVER_S * (6 if is_contradictory else 1):
            return status
        time.sleep(_HANDOVER_S / 10)


def _find_problems(
    cluster: Cluster, status: Mapping[str, Any], tls: str | None
) -> tuple[list[Any], list[str]]:
    """Return the problems as the page has them, and a table of the tasks that have run longest."""
    client, problems, work = cluster._client, Problems(has_tls=tls is not None), []
    # Only missing nodes need the history, which takes a while.
    if not status["leader_node"] or not all(member["alive"] for member in status["members"]):
        problems.add_rows(cluster.events)
    if status["leader_node"]:
        try:
            problems.note_tasks(client.answer_view("trouble", {}))
            if status["counters"]["assigned"]:
                work = _longest_lines(json.loads(client.answer_view("runners", {}))["nodes"])
        except HustingsError as error:
            terminal.warn(f"the problems of tasks are unknown: {error}")
    return problems.verdict(status)["problems"], work


def _longest_lines(nodes: list[dict[str, Any]]) -> list[str]:
    running = [
        (runner["tasks"][0], runner, node["name"])
        for node in nodes
        for runner in node["runners"]
        if runner["tasks"]
    ]
    running.sort(key=lambda row: -row[0]["running_s"])
    rows = [
        (
            task["task_id"][-12:],
            node,
            show_seconds(task["running_s"]),
            show_seconds(runner["cpu_s"]),
            f"{runner['memory'] / 2**20:,.0f}",
            task["function"],
        )
        for task, runner, node in running[:MAX_LONGEST]
        if task["running_s"] >= LONG_S
    ]
    figures = ("runs for", "processor", "MiB")
    lines = table.lay_out(
        ("task", "node", *figures, "function"),
        rows,
        right=figures,
        cut=("node", "function"),
        optional=figures[1:],
    )
    return [*lines, "where one stands: hustings stack ID"] if rows else []


def _first_expiry(members: list[Member]) -> str:
    """The first certificate to expire among the voters, and among the workers."""
    words = []
    for group in ([m for m in members if m.voter], [m for m in members if not m.voter]):
        if group:
            at, name = min((member.certificate_expires_at or 0.0, member.name) for member in group)
            end = datetime.fromtimestamp(at, timezone.utc)
            verb = "expires" if end > datetime.now(timezone.utc) else "expired"
            words.append(f"{name} {verb} {show_date(end)}")
    return "; ".join(words)


def _runs(schedules: list[Schedule]) -> str:
    """How many schedules there are, which one runs next, and what became of earlier runs."""
    words = [f"{len(schedules)} schedule{'s' * (len(schedules) > 1)}"]
    running = [s for s in schedules if not (s.paused or s.waiting)]
    for count, how in (
        (sum(s.paused for s in schedules), "paused"),
        (sum(s.waiting and not s.paused for s in schedules), "declared by no node"),
    ):
        if count:
            words.append(f"{count} {how}")
    coming = [(s.next_run, s.name) for s in running if s.next_run is not None]
    if coming:
        at, name = min(coming)
        words.append(f"next {name} at {at:%Y-%m-%d %H:%M:%S} UTC")
    words.append(f"{sum(s.runs for s in schedules)} created")
    words.append(f"{sum(s.skipped for s in schedules)} left out")
    return ", ".join(words)


def _values(store: Mapping[str, int], now: Snapshot) -> str:
    """How full the store of large values is, and which copies are missing."""
    size = f"{store['bytes'] / 2**20:,.1f} of {store['limit'] / 2**20:,.1f} MiB"
    words = [f"{store['values']} stored", size]
    words += [f"{m.missing_copies} missing on {m.name}" for m in now.members if m.missing_copies]
    if store["overfull"]:
        words.append("more than the disks have room for: new work is refused")
    if store["lost"]:
        words.append(
            f"{store['lost']} lost (submit the tasks that need them again; or, with an external "
            "store, put their objects back and run hustings retry)"
        )
    return ", ".join(words)


def _wrap(name: str, text: str) -> str:
    room = max(40, terminal.width() or PIPED_COLUMNS)
    indent = f"{name:<8}"
    return textwrap.fill(
        in_one_line(text),
        room,
        initial_indent=indent,
        break_long_words=False,
        break_on_hyphens=False,
        subsequent_indent=" " * 8,
    )


def _member_lines(now: Snapshot) -> list[str]:
    """A table of the members; the last column is whole, since addresses are copied."""
    rows = []
    for member in sorted(now.members, key=lambda member: natural_order(member.name)):
        busy = f"{member.running}/{member.slots}" if member.slots else "-"
        score = member.score_text
        role = now.role_of(member)
        rows.append((member.name, role, member.state, score, member.queued, busy, member.address))
    header = ("node", "role", "state", "score", "queued", "running", "address")
    figures = ("score", "queued", "running")
    return table.lay_out(header, rows, right=figures, cut=("node",), optional=(*figures, "address"))


def _client_lines(status: Mapping[str, Any]) -> list[str]:
    """A table of the clients with most slots in use."""
    rows = [(x["name"], f"{round(x['slots'], 2):g}", x["waiting"]) for x in status["clients"]]
    right = ("slots in use", "waiting")
    lines = table.lay_out(("client", *right), rows, right=right, cut=("client",))
    more = status["client_count"] - len(rows)
    return [*lines, f"and {more} more"] if more > 0 else lines


def _limit_lines(status: Mapping[str, Any]) -> list[str]:
    """A table of the limits with most unfinished tasks."""
    rows = []
    for limit in status["limits"]:
        running, most, pace = limit["running"], limit["concurrent"], limit["per_second"]
        busy = str(running) if most is None else f"{running}/{most}"
        pace = "-" if pace is None else f"{pace:g}"
        rows.append((limit["key"], busy, pace, limit["tasks"]))
    right = ("running", "per second", "tasks")
    lines = table.lay_out(
        ("limit", *right), rows, right=right, cut=("limit",), optional=("per second",)
    )
    more = status["limited_keys"] - len(rows)
    return [*lines, f"and {more} more"] if more > 0 else lines


def _level(status: Mapping[str, Any]) -> str:
    """The feature level of the cluster, and what keeps it from rising."""
    level = status["feature_level"]
    known = {str(member["name"]): member["feature_level"] for member in status["members"]}
    if max(known.values(), default=level) <= level:
        return str(level)
    return f"{level}; nodes know " + ", ".join(f"{name} {at}" for name, at in known.items())


def define_members(parser: ArgumentParser) -> Run:
    return connected(parser, lambda cluster, x: print_members(cluster, x.json))


def print_members(cluster: Cluster, as_json: bool) -> int:
    """Every member, and how the quorum stands; 0."""
    status = cluster._client.status()
    now = cluster.snapshot()
    if as_json:
        print(json.dumps(status["members"]))
        return 0
    print("\n".join(_member_lines(now)))
    print(f"\n{now.quorum}")
    return 0


def define_top(parser: ArgumentParser) -> Run:
    add_time(parser, "--interval", "between views (default 1s)", 1.0, read=duration)
    parser.add_argument(
        "--count", type=int, metavar="N", help="so often, then end (default: until Ctrl-C)"
    )
    return connected(parser, top.run, top.check)
