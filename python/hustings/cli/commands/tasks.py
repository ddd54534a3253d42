"""The commands that submit, inspect and change tasks."""

from __future__ import annotations

import json
import reprlib
import uuid
from argparse import ArgumentParser, Namespace
from dataclasses import asdict, fields
from typing import Any

from ... import _core
from ..._base.json_text import TooDeepError, parse_json
from ..._client import retries, selection
from ..._client.insight.arguments import show_call
from ..._client.insight.description import MAX_TEXT
from ..._client.schedules import find_schedule
from ...cluster import Cluster
from ...errors import ConfigError, HustingsError, TaskNotFoundError
from ...future import wait
from ...history.tasks import (
    FailedGroup,
    FailedTask,
    build_filter,
    describe_evicted,
    parse_when,
    show_time,
)
from ...options import task_id_bytes
from .. import table, terminal
from ..arguments import (
    FAILED,
    ID_HELP,
    OK,
    Run,
    add_flag,
    add_time,
    duration,
    run_of,
    whole,
)
from ..terminal import escape
from .connection import add_connect, check_id, connected

MAX_DOWNLOADED_BYTES = 64 << 10
"""Of larger arguments of a failed task only the size is shown."""
MAX_SHOWN_IDS = 10
"""Text ids that are shown for one kind of failure."""


def define_submit(p: ArgumentParser) -> Run:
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
    add_time(
        p,
        "--task-timeout",
        "how long one attempt may take (default: as it declares)",
        read=duration,
    )
    add_flag(p, "--idempotent", "it may run twice at once: stragglers get a copy elsewhere")
    add_flag(p, "--typed", "build the arguments from the JSON by their annotations")
    add_time(p, "--wait", "for the last outcomes (default 60s)", 60.0)
    add_connect(p)
    return run_of("submit")


def define_why(p: ArgumentParser) -> Run:
    p.add_argument("task_id", metavar="ID", help=ID_HELP)
    return connected(p, _why, lambda x: check_id(x.task_id))


def _why(cluster: Cluster, arguments: Namespace) -> int:
    why, events = cluster.why(arguments.task_id), cluster.history(arguments.task_id)
    if arguments.json:
        print(json.dumps({**asdict(why), "history": [asdict(event) for event in events]}))
    else:
        lines = [f"{why.kind}: {why}", *(f"  {event}" for event in events)]
        print("\n".join(map(terminal.escape, lines)))
    return FAILED if why.kind in ("unknown", "no_quorum") else OK


def _add_selection(parser: ArgumentParser, many: str) -> None:
    parser.add_argument("--name", help=f"{many} of this function, e.g. app.tasks.square or square")
    parser.add_argument("--key", help=f"{many} with this key")
    parser.add_argument("--client", metavar="NAME", help=f"{many} of this client")
    parser.add_argument("--limit-key", metavar="KEY", help=f"{many} whose limit has this key")


def _add_search(parser: ArgumentParser) -> None:
    parser.add_argument("--text-id", metavar="TEXT", help="only those whose text id contains this")


def _search(arguments: Namespace) -> dict[str, str]:
    return selection.check_filter(text_id=arguments.text_id)


def _add_failed_filter(parser: ArgumentParser, many: str) -> None:
    parser.add_argument("task_ids", nargs="*", metavar="ID", help=ID_HELP)
    _add_selection(parser, many)
    parser.add_argument("--node", metavar="NAME", help=f"{many} that this node ran last")
    parser.add_argument(
        "--since", metavar="WHEN", help=f"{many} that failed since: 15m, 12h, 3d, 2026-01-31T18:00"
    )
    parser.add_argument("--until", metavar="WHEN", help=f"{many} that failed until then")


def _selection(arguments: Namespace) -> dict[str, str]:
    return selection.check_filter(
        arguments.name, arguments.key, arguments.client, arguments.limit_key
    )


def define_tasks(parser: ArgumentParser) -> Run:
    states = ("pending", "assigned", "succeeded", "failed", "cancelled", "quarantined", "expired")
    parser.add_argument("--state", choices=states, help="only those")
    _add_selection(parser, "only those")
    _add_search(parser)
    parser.add_argument(
        "--limit", type=whole(1, 99_999), default=100, metavar="N", help="at most (default 100)"
    )
    return connected(parser, print_tasks, lambda x: _selection(x) | _search(x))


def print_tasks(cluster: Cluster, arguments: Namespace) -> int:
    """Prints tasks, the newest first."""
    only = _selection(arguments) | _search(arguments)
    limit = arguments.limit + 1
    tasks = cluster._client.tasks(arguments.state, limit, arguments.timeout, only, True)
    if len(tasks) > arguments.limit:
        terminal.warn(f"only the newest {arguments.limit} are listed; --limit N lists more")
    tasks.sort(key=lambda task: float(task["submitted_at"]), reverse=True)
    tasks = tasks[: arguments.limit]
    if arguments.json:
        print(json.dumps(tasks))
        return 0
    names = {member.id: member.name for member in cluster.members()}
    rows = []
    for task in tasks:
        node = task["node_name"] or names.get(str(task["node"]), task["node"] or "-")
        rows.append(
            (
                task["task_id"],
                task["state"],
                node,
                task["attempt"],
                task["function"],
                task["client"] or "-",
            )
        )
    header = ("task", "state", "node", "try", "function", "client")
    lines = table.lay_out(
        header,
        rows,
        right=("try",),
        cut=("node", "function", "client"),
        optional=("try", "client", "node", "function"),
    )
    print(lines[0])
    for task, line in zip(tasks, lines[1:], strict=True):
        print(line)
        more = [f"id {task['text_id']}"] if task["text_id"] else []
        more += [f"key {task['key']}"] if task["key"] else []
        more += [f"limit {task['limit_key']}"] if task["limit_key"] else []
        more += [str(task["waits_for"])] if task["waits_for"] else []
        more += [str(task["error"])] if task["error"] else []
        if more:
            print("    " + table.fit(escape("; ".join(more)), 4))
    return 0


def define_failed(parser: ArgumentParser) -> Run:
    _add_failed_filter(parser, "only those")
    _add_search(parser)
    parser.add_argument(
        "--limit", type=whole(1, 100_000), default=1000, metavar="N", help="look at (default 1000)"
    )
    add_flag(parser, "--allow-pickle", "show pickled arguments: that runs their code")
    return connected(parser, print_failed, lambda x: _failed_filter(x) | _search(x))


def _failed_filter(arguments: Namespace) -> dict[str, Any]:
    asked = {name: getattr(arguments, name) for name in ("name", "key", "node")}
    asked |= selection.check_filter(client=arguments.client, limit_key=arguments.limit_key)
    for name in ("since", "until"):
        text = getattr(arguments, name)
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
        text_id=arguments.text_id,
        limit=arguments.limit,
        timeout=arguments.timeout,
    )
    if found.evicted:
        terminal.warn(describe_evicted(found.evicted))
    if found.total > len(found):
        terminal.warn(
            f"only the latest {len(found)} of {found.total} are listed; --limit N lists more"
        )
    if arguments.json:
        print(json.dumps([_failed_row(task, arguments.allow_pickle) for task in found]))
    elif arguments.task_ids:
        print("\n\n".join(_all_about(task, arguments.allow_pickle) for task in found))
    else:
        for group in found.groups():
            _print_group(group)
        print(
            "more about one: hustings failed ID; run again: hustings retry ID"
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
    if ids := list(dict.fromkeys(task.text_id for task in group.tasks if task.text_id)):
        more = f" and {len(ids) - MAX_SHOWN_IDS} more" if len(ids) > MAX_SHOWN_IDS else ""
        print(f"    {escape(', '.join(ids[:MAX_SHOWN_IDS]))}{more}")


def _all_about(task: FailedTask, allow_pickle: bool) -> str:
    rows = {
        "text id": task.text_id,
        "failed": f"{show_time(task.failed_at)} on {task.node or 'no node'}, "
        f"attempt {task.attempts}",
        "submitted": show_time(task.submitted_at),
        "key": task.key,
        "client": task.client,
        "limit": task.limit_key,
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


def _arguments(task: FailedTask, allow_pickle: bool, most: int = MAX_TEXT) -> str:
    if not task.has_arguments:
        return "not kept"
    size = task.blob_bytes or len(task.payload)
    if task.blob_bytes > MAX_DOWNLOADED_BYTES:
        return f"{size} bytes"
    if task.codec == "pickle" and not allow_pickle:
        return f"{size} bytes, pickled; --allow-pickle shows them"
    try:
        return show_call(task.arguments(allow_pickle), most)
    except Exception as error:  # of another version, or of modules that are not here
        return f"{size} bytes, which cannot be read here: {error}"


def _failed_row(task: FailedTask, allow_pickle: bool) -> dict[str, Any]:
    row = asdict(task)
    del row["payload"]
    return {**row, "arguments": _arguments(task, allow_pickle, 16 * MAX_DOWNLOADED_BYTES)}


def _check_retry(arguments: Namespace) -> None:
    if not (any(_failed_filter(arguments).values()) or arguments.task_ids):
        raise ConfigError(
            "retry: give IDs, --name, --key, --client, --limit-key, --node or --since "
            "(see hustings failed)"
        )


def define_retry(parser: ArgumentParser) -> Run:
    _add_failed_filter(parser, "all")
    start = parser.add_mutually_exclusive_group()
    start.add_argument("--resume", action="store_true", help="at the step that failed (default)")
    start.add_argument("--from-start", action="store_true", help="repeat the finished steps too")
    add_flag(parser, "--force", "also if a workflow has handled the failure, as by a refund")
    add_flag(parser, "--current-options", "take the options that its function declares now")
    return connected(parser, retry, _check_retry)


def retry(cluster: Cluster, arguments: Namespace) -> int:
    """Runs failed tasks again and says as what; 1 if one of them cannot be."""
    asked = _failed_filter(arguments)
    which = build_filter(arguments.task_ids, **asked)
    told, evicted = retries.retry(
        cluster._client,
        which,
        arguments.timeout,
        resume=not arguments.from_start,
        force=arguments.force,
        current_options=arguments.current_options,
    )
    for remark in retries.remarks(told, current_options=arguments.current_options):
        terminal.warn(escape(remark))
    if arguments.json:
        print(json.dumps([one._asdict() for one in told]))
    else:
        for old, new, why, *_ in told:
            print(f"{old}  {f'runs again as {new}' if new else escape(why)}")
        if not told:
            print("no failed task fits that, or all were run again; see: hustings failed")
    if evicted:
        raise HustingsError(retries.describe_missed(told, evicted))
    return 1 if any(one.refused for one in told) else 0


def define_signal(parser: ArgumentParser) -> Run:
    parser.add_argument("task_ids", nargs=1, metavar="ID", help=ID_HELP)
    parser.add_argument("name", help="the name in the task's ctx.wait_for(name)")
    parser.add_argument("value", nargs="?", default="null", help="as JSON (default: null)")
    add_flag(parser, "--key", "ID is the key of the task")
    parser.add_argument("--signal-id", metavar="TEXT", help="a repetition with it is ignored")
    send = connected(parser, signal, lambda x: _signal_value(x.value))

    def call(arguments: Namespace) -> int:
        arguments.key = arguments.task_ids.pop() if arguments.key else None
        return send(arguments)

    return call


def signal(cluster: Cluster, arguments: Namespace) -> int:
    """Sends a signal to a task."""
    name = arguments.name
    (task,) = arguments.task_ids or [cluster.find(arguments.key, arguments.timeout)]
    value = _signal_value(arguments.value)
    cluster.signal(task, name, value, signal_id=arguments.signal_id, timeout=arguments.timeout)
    text = f"{task}  has the signal {escape(name)}"
    return terminal.answer(arguments, {"task_id": task, "signal": name}, text)


def _signal_value(text: str) -> Any:
    try:
        return parse_json(text)
    except TooDeepError as error:
        raise ConfigError(f"signal: {error}") from None
    except ValueError:
        raise ConfigError(
            f"signal: the value {reprlib.repr(text)} is not JSON; text needs its quotes: '\"yes\"'"
        ) from None


def define_requeue(parser: ArgumentParser) -> Run:
    parser.add_argument("task_ids", nargs="+", metavar="ID", help=ID_HELP)
    return connected(parser, requeue)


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


def _check_cancel(arguments: Namespace) -> None:
    if bool(_selection(arguments)) == bool(arguments.task_ids):
        raise ConfigError("cancel: give IDs, or else --name, --key, --client or --limit-key")


def define_cancel(parser: ArgumentParser) -> Run:
    parser.add_argument("task_ids", nargs="*", metavar="ID", help=ID_HELP)
    _add_selection(parser, "all")
    add_flag(parser, "--kill", "also those that run")
    return connected(parser, cancel, _check_cancel)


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
        done = selection.cancel_selected(client, _selection(arguments), kill, timeout)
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


def _add_awaited_id(parser: ArgumentParser) -> None:
    parser.add_argument("task_ids", nargs=1, metavar="ID", help=ID_HELP)
    add_time(parser, "--wait", "for its end (default: not at all)", 0.0)


def define_output(parser: ArgumentParser) -> Run:
    _add_awaited_id(parser)
    return connected(parser, print_output)


def _finished(cluster: Cluster, arguments: Namespace) -> _core.Future[Any] | None:
    """Return the future of the named task once it has ended, or report why it has not."""
    (task,) = arguments.task_ids
    future = cluster.future(task)
    if not future.done() and not wait([future], timeout=arguments.wait).done:
        terminal.warn(f"{task} has not ended (--wait TIME waits): {escape(str(cluster.why(task)))}")
        return None
    return future


def print_output(cluster: Cluster, arguments: Namespace) -> int:
    """Prints what a task's last attempt printed and logged; 3 if it goes on."""
    # Failed tasks are kept for longer than their outcomes.
    if failed := cluster.failed(*arguments.task_ids, timeout=arguments.timeout):
        output = failed[0].output
    elif (future := _finished(cluster, arguments)) is None:
        if not arguments.json and (output := cluster.describe(*arguments.task_ids, steps=0).output):
            terminal.show(output.removesuffix("\n"))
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


def define_result(parser: ArgumentParser) -> Run:
    _add_awaited_id(parser)
    parser.add_argument(
        "--allow-pickle",
        action="store_true",
        dest="reads_pickle",
        help="show a pickled result: that runs its code",
    )
    return connected(parser, print_result)


def print_result(cluster: Cluster, arguments: Namespace) -> int:
    """Prints a task's result as JSON, or as Python shows it; 1 if it failed, 3 if it goes on."""
    future = _finished(cluster, arguments)
    if future is None:
        return 3
    if future.cancelled() or (error := future.exception()) is not None:
        told = "it was cancelled" if future.cancelled() else f"{type(error).__name__}: {error}"
        if (latest := future.latest(arguments.timeout)) is not future:
            told += f"; it was run again, see: hustings result {latest.task_id}"
        terminal.report(escape(told), "red")
        return 1
    value = future.result()
    try:
        print(json.dumps(value, allow_nan=False))
    except (TypeError, ValueError):
        terminal.answer(arguments, repr(value), repr(value))
    return 0


def define_pause(parser: ArgumentParser) -> Run:
    parser.add_argument("name", help="the function's full name, e.g. app.tasks.square")
    return connected(parser, pause)


def pause(cluster: Cluster, arguments: Namespace) -> int:
    """Pauses a function."""
    cluster.pause_function(arguments.name, arguments.timeout)
    told = "paused; its running tasks finish, and the others wait"
    return terminal.answer(arguments, {"name": arguments.name, "paused": True}, told)


def define_resume(parser: ArgumentParser) -> Run:
    parser.add_argument("name", help="the function's full name, e.g. app.tasks.square")
    return connected(parser, resume)


def resume(cluster: Cluster, arguments: Namespace) -> int:
    """Resumes a function."""
    cluster.resume_function(arguments.name, arguments.timeout)
    return terminal.answer(arguments, {"name": arguments.name, "paused": False}, "resumed")


def _check_schedule(arguments: Namespace) -> None:
    if arguments.what != "list" and arguments.name is None:
        raise ConfigError(f"schedules {arguments.what}: give the schedule's name")


def _add_action(parser: ArgumentParser, *others: str) -> None:
    text = "what to do (default: list)"
    parser.add_argument("what", nargs="?", choices=("list", *others), default="list", help=text)


def define_schedules(parser: ArgumentParser) -> Run:
    _add_action(parser, "pause", "resume", "run", "remove")
    parser.add_argument("name", nargs="?", help="the schedule's name")
    return connected(parser, schedules, _check_schedule)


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
        return terminal.answer(arguments, {"task_id": task_id}, f"runs as task {task_id}")
    getattr(found, arguments.what)()
    done = {"pause": "paused", "resume": "resumed", "remove": "removed"}[arguments.what]
    return terminal.answer(arguments, {"name": found.name, "done": done}, done)


def define_cache(parser: ArgumentParser) -> Run:
    _add_action(parser, "clear")
    parser.add_argument("name", nargs="?", help="only those of this function")
    return connected(parser, cache)


def cache(cluster: Cluster, arguments: Namespace) -> int:
    """Lists the cache by function, or clears it."""
    if arguments.what == "clear":
        count = cluster.clear_cache(arguments.name, timeout=arguments.timeout)
        return terminal.answer(arguments, {"cleared": count}, f"cleared {count} results")
    sizes: dict[str, list[int]] = {}
    for entry in cluster.cached(arguments.name, timeout=arguments.timeout):
        sizes.setdefault(entry.function, []).append(entry.size)
    rows = [{"function": x, "results": len(y), "bytes": sum(y)} for x, y in sorted(sizes.items())]
    lines = [escape("{function}: {results} results, {bytes} bytes".format(**row)) for row in rows]
    return terminal.answer(arguments, rows, "\n".join(lines) or "no cached results")
