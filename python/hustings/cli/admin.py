"""Runs the commands that ask a cluster something or change it: ``status``, ``events``,
``tasks``, ``cancel``, ``drain`` and so on. Each returns its exit code."""

from __future__ import annotations

import contextlib
import dataclasses
import json
import reprlib
import textwrap
import time
import uuid
from argparse import Namespace
from collections.abc import Mapping
from dataclasses import fields
from datetime import datetime, timezone
from typing import Any

from .. import _core
from .._base.durations import as_seconds
from .._client import selection
from .._client.schedules import Schedule, find_schedule
from .._client.selection import MAX_LISTED
from .._local.resolver import resolve_member
from .._serialization.names import in_one_line
from ..cluster import Cluster
from ..errors import ConfigError, TaskNotFoundError
from ..future import wait
from ..history.events import KINDS, EventLog
from ..history.members import Member, Snapshot
from ..history.ordering import natural_order
from ..history.tasks import (
    FailedGroup,
    FailedTask,
    build_filter,
    describe_evicted,
    parse_when,
    show_time,
)
from ..options import suffix_of, task_id_bytes
from . import recovery, table, terminal
from .certificates import show_date
from .terminal import escape

Repeated = dict[tuple[Any, ...], dict[str, Any]]
"""Rows that were told, by what makes others their repetitions."""
REPEATED_US = 60_000_000
QUIET_S = 0.3
"""So long nothing new must come before what the nodes remember counts as told."""
LOOK_S = 0.1
MAX_DOWNLOADED_BYTES = 64 << 10
"""Of larger arguments of a failed task only the size is shown."""
NAME_COLUMNS = 12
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


def check(run: str, arguments: Namespace) -> None:
    """Refuses what is wrong with the arguments of a command, before a cluster is looked for."""
    for task in getattr(arguments, "task_ids", ()):
        check_id(task)
    if run in ("print_tasks", "cancel"):
        is_selected = any(selection.check_filter(arguments.name, arguments.key))
        if run == "cancel" and is_selected == bool(arguments.task_ids):
            raise ConfigError("cancel: give IDs, or else --name or --key")
    if run == "print_events":
        EventLog(()).filter(*arguments.kind)
    if run in ("print_failed", "retry"):
        asked = _failed_filter(arguments)
        if run == "retry" and not arguments.task_ids and not any(asked.values()):
            raise ConfigError(
                "retry: give IDs, --name, --key, --node or --since (see hustings failed)"
            )
    if run == "signal":
        _signal_value(arguments.value)
    if run == "schedules" and arguments.what != "list" and arguments.name is None:
        raise ConfigError(f"schedules {arguments.what}: give the schedule's name")


def check_id(text: str) -> None:
    """Refuses what is neither the id of a task nor the end of one."""
    if not suffix_of(text):
        task_id_bytes(text)


def complete_ids(cluster: Cluster, arguments: Namespace) -> None:
    """Replaces the ends of ids by whole ids."""
    for at, task in enumerate(getattr(arguments, "task_ids", ())):
        if suffix := suffix_of(task):
            arguments.task_ids[at] = selection.complete_id(
                cluster._client, suffix, arguments.timeout
            )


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


def _warn(text: str) -> None:
    """Beside the output, which may be JSON for a program."""
    terminal.report(text, "yellow")


def print_tasks(cluster: Cluster, arguments: Namespace) -> int:
    """Prints tasks, the newest first."""
    only = selection.check_filter(arguments.name, arguments.key)
    limit = min(arguments.limit + 1, MAX_LISTED)
    tasks = cluster._client.tasks(arguments.state, limit, arguments.timeout, only, True)
    if len(tasks) > arguments.limit:
        _warn(f"only the newest {arguments.limit} are listed; --limit N lists more")
    elif len(tasks) == MAX_LISTED:
        _warn(f"no list has more than {MAX_LISTED} tasks; select with --state, --name or --key")
    tasks.sort(key=lambda task: float(task["submitted_at"]), reverse=True)
    tasks = tasks[: arguments.limit]
    if arguments.json:
        print(json.dumps(tasks))
        return 0
    names = {member.id: member.name for member in cluster.members()}
    rows = []
    for task in tasks:
        node = task["node_name"] or names.get(str(task["node"]), task["node"] or "-")
        rows.append((task["task_id"], task["state"], node, task["attempt"], task["function"]))
    header = ("task", "state", "node", "try", "function")
    lines = table.lay_out(
        header, rows, right=("try",), cut=("node", "function"), optional=("try", "node", "function")
    )
    print(lines[0])
    for task, line in zip(tasks, lines[1:], strict=True):
        print(line)
        more = [f"key {task['key']}"] if task["key"] else []
        more += [str(task["waits_for"])] if task["waits_for"] else []
        more += [str(task["error"])] if task["error"] else []
        if more:
            print("    " + table.fit(escape("; ".join(more)), 4))
    return 0


def _failed_filter(arguments: Namespace) -> dict[str, Any]:
    asked = {name: getattr(arguments, name) for name in ("name", "key", "node")}
    for name in ("since", "until"):
        text = getattr(arguments, name)
        with contextlib.suppress(TypeError):
            text = f"{as_seconds(name, text):f}s"  # parse_when takes a single unit, up to days
        try:
            asked[name] = None if text is None else parse_when(text)
        except ValueError as error:
            raise ConfigError(f"--{name}={error}") from None
    return asked


def print_failed(cluster: Cluster, arguments: Namespace) -> int:
    """Prints failed tasks: a few lines for each kind, or all about those that are named."""
    found = cluster.failed(
        *arguments.task_ids,
        **_failed_filter(arguments),
        limit=arguments.limit,
        timeout=arguments.timeout,
    )
    if found.evicted:
        _warn(describe_evicted(found.evicted))
    if found.total > len(found):
        _warn(f"only the latest {len(found)} of {found.total} are listed; --limit N lists more")
    if arguments.json:
        print(json.dumps([_failed_row(task, arguments.allow_pickle) for task in found]))
    elif arguments.task_ids:
        print("\n\n".join(_all_about(task, arguments.allow_pickle) for task in found))
    else:
        for group in found.groups():
            _print_group(group)
        print(
            "more about one: hustings failed ID; run again: hustings retry ID, or --name NAME"
            if found
            else "no failed tasks"
        )
    known = {task.task_id for task in found}
    unknown = [
        task
        for task in arguments.task_ids
        if str(uuid.UUID(bytes=task_id_bytes(task))) not in known
    ]
    for task in unknown:
        terminal.report(f"no failed task {task} is kept; see: hustings why {task}", "red")
    return 1 if unknown else 0


def _print_group(group: FailedGroup) -> None:
    latest, first = group.tasks[0], group.tasks[-1]
    nodes = escape(", ".join(sorted({task.node or "no node" for task in group.tasks})))
    again = sum(task.retried_as is not None for task in group.tasks)
    when = show_time(latest.failed_at)
    if len(group.tasks) > 1:
        when = f"{show_time(first.failed_at)} to {when}"
    print(f"{len(group.tasks)} x {escape(group.function)}  {escape(group.error)}")
    print(f"    {when} on {nodes}{f'; {again} run again' if again else ''}; {latest.task_id}")


def _all_about(task: FailedTask, allow_pickle: bool) -> str:
    rows = {
        "failed": f"{show_time(task.failed_at)} on {task.node or 'no node'}, "
        f"attempt {task.attempts}",
        "submitted": show_time(task.submitted_at),
        "key": task.key,
        "retry of": task.retry_of,
        "run again": task.retried_as,
        "arguments": _arguments(task, allow_pickle),
    }
    lines = [f"{task.task_id}  {escape(task.function)}", f"  {escape(task.error)}"]
    lines += [f"  {name:<10} {escape(str(value))}" for name, value in rows.items() if value]
    for title, text in (("traceback", task.traceback), ("output", task.output)):
        if text.strip():
            lines += [f"  {title}", *(f"    {escape(line)}" for line in text.rstrip().split("\n"))]
    return "\n".join(lines)


def _arguments(task: FailedTask, allow_pickle: bool) -> str:
    if not task.has_arguments:
        return "not kept"
    size = task.blob_bytes or len(task.payload)
    if task.blob_bytes > MAX_DOWNLOADED_BYTES:
        return f"{size} bytes"
    if task.codec == "pickle" and not allow_pickle:
        return f"{size} bytes, pickled; --allow-pickle shows them"
    try:
        args, kwargs = task.arguments(allow_pickle)
    except Exception as error:  # of another version, or of modules that are not here
        return f"{size} bytes, which cannot be read here: {error}"
    told = [*map(reprlib.repr, args), *(f"{k}={reprlib.repr(v)}" for k, v in kwargs.items())]
    return f"({', '.join(told)})"


def _failed_row(task: FailedTask, allow_pickle: bool) -> dict[str, Any]:
    row = dataclasses.asdict(task)
    del row["payload"]
    return {**row, "arguments": _arguments(task, allow_pickle)}


def retry(cluster: Cluster, arguments: Namespace) -> int:
    """Runs failed tasks again and says as what; 1 if one of them cannot be."""
    asked = _failed_filter(arguments)
    which = build_filter(arguments.task_ids, **asked)
    told, evicted = cluster._retry(which, arguments.timeout, arguments.resume)
    if evicted:
        _warn(describe_evicted(evicted))
    if arguments.json:
        print(json.dumps([{"task_id": old, "new": new, "refused": why} for old, new, why in told]))
    else:
        for old, new, why in told:
            print(f"{old}  {f'runs again as {new}' if new else escape(why)}")
        if not told:
            print("no failed task fits that, or all were run again; see: hustings failed")
    return 1 if any(why for _, _, why in told) else 0


def signal(cluster: Cluster, arguments: Namespace) -> int:
    """Sends a signal to a task."""
    (task,), name = arguments.task_ids, arguments.name
    cluster.signal(task, name, _signal_value(arguments.value), timeout=arguments.timeout)
    if arguments.json:
        print(json.dumps({"task_id": task, "signal": name}))
    else:
        print(f"{task}  has the signal {escape(name)}")
    return 0


def _signal_value(text: str) -> Any:
    try:
        return json.loads(text)
    except (ValueError, RecursionError):
        raise ConfigError(
            f"signal: the value {reprlib.repr(text)} is not JSON; text needs its quotes: '\"yes\"'"
        ) from None


def requeue(cluster: Cluster, arguments: Namespace) -> int:
    """Starts running tasks again; 1 if one of them has no attempt."""
    done = {task: cluster.requeue(task, arguments.timeout) for task in arguments.task_ids}
    if arguments.json:
        print(json.dumps(done))
    else:
        for task, is_requeued in done.items():
            told = "starts again" if is_requeued else f"does not run: {cluster.why(task)}"
            print(f"{task}  {escape(told)}")
    return 0 if all(done.values()) else 1


def cancel(cluster: Cluster, arguments: Namespace) -> int:
    """Cancels tasks; 1 if one of them had an outcome, or runs and was not to be killed."""
    client, kill, timeout = cluster._client, arguments.kill, arguments.timeout
    left = "has an outcome" if kill else "runs (--kill ends it), or has an outcome"
    if arguments.task_ids:
        ids = {task: task_id_bytes(task) for task in arguments.task_ids}
        cancelled = selection.cancel_ids(client, list(set(ids.values())), kill, timeout)
        done = {
            task: identity in cancelled or cluster._cancel_later_round(task, kill=kill)
            for task, identity in ids.items()
        }
    else:
        only = selection.check_filter(arguments.name, arguments.key)
        done = selection.cancel_selected(client, only, kill, timeout)
    if arguments.json:
        print(json.dumps(done))
    elif arguments.task_ids:
        for task, is_cancelled in done.items():
            is_unknown = not is_cancelled and cluster.why(task).kind == "unknown"
            told = "is not known: never accepted, or forgotten" if is_unknown else left
            print(f"{task}  {'cancelled' if is_cancelled else told}")
    else:
        print(f"{sum(done.values())} cancelled")
        print("".join(f"{task}  {left}\n" for task in done if not done[task]), end="")
    return 0 if all(done.values()) else 1


def _finished(cluster: Cluster, arguments: Namespace) -> _core.Future[Any] | None:
    """Return the future of the named task once it has ended, or report why it has not."""
    (task,) = arguments.task_ids
    future = cluster.future(task)
    if not future.done() and not wait([future], timeout=arguments.wait).done:
        _warn(f"{task} has not ended (--wait TIME waits): {escape(str(cluster.why(task)))}")
        return None
    return future


def print_result(cluster: Cluster, arguments: Namespace) -> int:
    """Prints a task's result as JSON, or as Python shows it; 1 if it failed, 3 if it goes on."""
    future = _finished(cluster, arguments)
    if future is None:
        return 3
    if future.cancelled() or (error := future.exception()) is not None:
        told = "it was cancelled" if future.cancelled() else f"{type(error).__name__}: {error}"
        terminal.report(escape(told), "red")
        return 1
    value = future.result()
    try:
        print(json.dumps(value, allow_nan=False))
    except (TypeError, ValueError):
        terminal.show(json.dumps(repr(value)) if arguments.json else repr(value))
    return 0


def print_output(cluster: Cluster, arguments: Namespace) -> int:
    """Prints what a task's last attempt printed and logged; 3 if it goes on."""
    # Failed tasks are kept for longer than their outcomes.
    if failed := cluster.failed(*arguments.task_ids, timeout=arguments.timeout):
        output = failed[0].output
    elif (future := _finished(cluster, arguments)) is None:
        return 3
    elif not future.cancelled() and isinstance(error := future.exception(), TaskNotFoundError):
        raise error
    else:
        output = future.output()
    if arguments.json:
        print(json.dumps({"task_id": arguments.task_ids[0], "output": output}))
    elif output:
        terminal.show(output.removesuffix("\n"))
    return 0


def pause(cluster: Cluster, arguments: Namespace) -> int:
    """Pauses a function."""
    cluster.pause_function(arguments.name, arguments.timeout)
    told = "paused; its running tasks finish, and the others wait"
    print(json.dumps({"name": arguments.name, "paused": True}) if arguments.json else told)
    return 0


def resume(cluster: Cluster, arguments: Namespace) -> int:
    """Resumes a function."""
    cluster.resume_function(arguments.name, arguments.timeout)
    print(json.dumps({"name": arguments.name, "paused": False}) if arguments.json else "resumed")
    return 0


def schedules(cluster: Cluster, arguments: Namespace) -> int:
    """Lists schedules, or changes one."""
    listed = cluster.schedules()
    if arguments.what == "list":
        rows = [row for row in listed if arguments.name in (None, row.name)]
        told = [{f.name: getattr(row, f.name) for f in fields(row) if f.repr} for row in rows]
        lines = (escape(str(row)) for row in rows)
        print(json.dumps(told, default=str) if arguments.json else "\n".join(lines))
        return 0
    found = find_schedule(listed, arguments.name)
    if arguments.what == "run":
        task_id = found.run_now().task_id
        print(json.dumps({"task_id": task_id}) if arguments.json else f"runs as task {task_id}")
        return 0
    getattr(found, arguments.what)()
    done = {"pause": "paused", "resume": "resumed", "remove": "removed"}[arguments.what]
    print(json.dumps({"name": found.name, "done": done}) if arguments.json else done)
    return 0


def cache(cluster: Cluster, arguments: Namespace) -> int:
    """Lists the cache by function, or clears it."""
    if arguments.what == "clear":
        count = cluster.clear_cache(arguments.name, timeout=arguments.timeout)
        print(json.dumps({"cleared": count}) if arguments.json else f"cleared {count} results")
        return 0
    sizes: dict[str, list[int]] = {}
    for entry in cluster.cached(arguments.name, timeout=arguments.timeout):
        sizes.setdefault(entry.function, []).append(entry.size)
    rows = [{"function": x, "results": len(y), "bytes": sum(y)} for x, y in sorted(sizes.items())]
    lines = [escape("{function}: {results} results, {bytes} bytes".format(**row)) for row in rows]
    print(json.dumps(rows) if arguments.json else "\n".join(lines) or "no cached results")
    return 0


def remove(cluster: Cluster, arguments: Namespace) -> int:
    """Removes a member, dead or alive."""
    cluster.remove_node(arguments.node, grace=arguments.grace, timeout=arguments.timeout)
    told = f"removed; {cluster.quorum}"
    print(json.dumps({"removed": arguments.node}) if arguments.json else told)
    return 0


def drain(cluster: Cluster, arguments: Namespace) -> int:
    """Has a node hand back what it has not begun, and waits for the rest."""
    handed = cluster.drain(arguments.node, arguments.grace)
    told = f"drained; {handed} tasks handed back; it takes no more until: hustings undrain"
    print(json.dumps({"node": arguments.node, "handed_back": handed}) if arguments.json else told)
    return 0


def undrain(cluster: Cluster, arguments: Namespace) -> int:
    """Has a drained node take work again."""
    cluster.undrain(arguments.node, arguments.timeout)
    told = "it takes work again"
    print(json.dumps({"node": arguments.node, "draining": False}) if arguments.json else told)
    return 0


def hand_over(cluster: Cluster, arguments: Namespace) -> int:
    """Moves leadership and says to whom. Exit code 1 if that is not the node that was asked for."""
    wanted = None if arguments.node is None else resolve_member(arguments.node, cluster.members())
    winner = cluster.handover(wanted and wanted.id, arguments.timeout)
    leader = cluster.wait_leader(arguments.timeout)
    told = {"leader": leader.name, "term": leader.term}
    text = f"{escape(leader.name)} leads in term {leader.term}"
    print(json.dumps(told) if arguments.json else text)
    if wanted is not None and winner != wanted.id:
        terminal.report(f"{wanted.name} did not take over; see whether it runs", "red")
        return 1
    return 0


# --- status and members ---------------------------------------------------------------------------


def print_status(cluster: Cluster, as_json: bool, tls: str | None = None) -> int:
    """Prints the leader, the quorum, members, faults and tasks. Exit code 1 if nobody leads."""
    status = cluster._client.status()
    now = cluster.snapshot()
    faults = [str(fault) for fault in cluster.faults()]
    leader = now.leader
    need = recovery.find_need(cluster, status, tls) if leader is None else recovery.Need("")
    second = recovery.find_second_history(cluster)
    if as_json:
        needed = need._asdict() if need.text else None
        print(json.dumps({**status, "needed": needed, "second_history": second or None}))
        return 0 if leader is not None else 1
    print(f"leader  {'none' if leader is None else f'{in_one_line(leader.name)}, term {now.term}'}")
    if now.succession:
        print(_wrap("next", ", ".join(now.succession)))
    print(f"quorum  {now.quorum}")
    if need.text:
        print(_wrap("needed", need.text))
    if need.command:
        print(" " * 8 + escape(need.command))  # never wrapped, since it is copied
    if second and second != need.text:
        print(_wrap("warning", second))
    if status["recovery"]:
        print(_wrap("warning", recovery.describe_recovery(status["recovery"])))
    if full := [member["name"] for member in status["members"] if member["disk_full"]]:
        print(_wrap("disk", f"full on {', '.join(full)}"))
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
        print(_wrap("avoided", f"{one['node']} {how} {one['function']}: {one['error']}"))
    for name, count in status["evicted_failures"].items():
        print(_wrap("evicted", f"{name or 'other functions'}: {describe_evicted(count)}"))
    for name, count in status["paused_functions"].items():
        print(_wrap("paused", f"{name}: {count} waiting"))
    for name, runs in status["paused_workflows"].items():
        example = f"such as {runs['task_id']}: {in_one_line(runs['difference'])}"
        print(_wrap("paused", f"{name}: {runs['tasks']} whose replay differs, {example}"))
    if dated := [m for m in now.members if m.certificate_expires_at]:
        print(_wrap("certs", _first_expiry(dated)))
    has_schedules = status["feature_level"] >= _core.FEATURE_LEVELS["Schedules"]
    if leader is not None and has_schedules and (known := cluster.schedules()):
        print(_wrap("runs", _runs(known)))
        if ahead := [x["name"] for x in cluster._client.schedules() if x["is_ahead"]]:
            why = "runs are left out, since the clock was set back; pause and resume to end that"
            print(_wrap("warning", f"schedule {', '.join(ahead)}: {why}"))
    if (store := status["store"]) and (store["values"] or store["overfull"]):
        print(_wrap("values", _values(store, now)))
    print("\n" + "\n".join(_member_lines(now)))
    if status["limits"]:
        print("\n" + "\n".join(_limit_lines(status)))
    return 0 if leader is not None else 1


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
    # Below feature level 3 the log has no limit.
    limit = f" of {store['limit'] / 2**20:,.1f}" if store["limit"] else ""
    words = [f"{store['values']} stored", f"{store['bytes'] / 2**20:,.1f}{limit} MiB"]
    words += [f"{m.missing_copies} missing on {m.name}" for m in now.members if m.missing_copies]
    if store["overfull"]:
        words.append("more than the disks have room for: new work is refused")
    if store["lost"]:
        words.append(f"{store['lost']} lost")
    return ", ".join(words)


def _wrap(name: str, text: str) -> str:
    room = max(40, terminal.width() or PIPED_COLUMNS)
    indent = f"{name:<8}"
    return textwrap.fill(in_one_line(text), room, initial_indent=indent, subsequent_indent=" " * 8)


def _member_lines(now: Snapshot) -> list[str]:
    """A table of the members; the last column is whole, since addresses are copied."""
    rows = []
    for member in sorted(now.members, key=lambda member: natural_order(member.name)):
        busy = f"{member.running}/{member.slots}" if member.slots else "-"
        score = member.score_text if member.alive else "-"
        role = now.role_of(member)
        rows.append((member.name, role, member.state, score, member.queued, busy, member.address))
    header = ("node", "role", "state", "score", "queued", "running", "address")
    figures = ("score", "queued", "running")
    return table.lay_out(header, rows, right=figures, cut=("node",), optional=(*figures, "address"))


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
