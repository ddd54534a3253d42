"""The text of ``--help``: the groups of commands, and the examples of each command."""

from __future__ import annotations

import re
import shutil
import textwrap
from collections.abc import Mapping

from .terminal import paint

_ID = "0198c2f0-5b1e-7c3a-9d42-6f0e8a1b2c3d"

GROUPS: dict[str, dict[str, list[str]]] = {
    "Run nodes": {
        "up": [
            "start nodes in the background: here, by SSH or by Slurm",
            "up 3 --tasks app",
            "up 5 --data-dir state --http 7480",
            "up --ssh a,b,c --package numpy",
            "up 3 --slurm --max-nodes 20 --time 4h --sbatch=--mem=8G",
        ],
        "down": [
            "end the nodes that `hustings up` started, and only those",
            "down",
            "down --grace 2m",
            "down --force",
            "down lab",
        ],
        "fetch": [
            "copy the files that tasks have written on SSH hosts",
            "fetch",
            "fetch lab --into results-2",
        ],
        "node": [
            "run one node in the foreground",
            "node --tasks app",
            "node --tasks app --listen 127.0.0.1:7401 --join 127.0.0.1:7400",
            "node --tasks app --tls lab --listen lab2:7400 --join lab1:7400",
            "node --tasks app --token @token --join 10.0.0.1:7400 --exit-when-idle 10m",
        ],
    },
    "Work with tasks": {
        "submit": [
            "submit a registered task, once or at a rate",
            "submit app.square 12",
            "submit app.add '[1, 2]' --count 100 --wait 5m",
        ],
        "tasks": [
            "the tasks the cluster holds",
            "tasks --state pending --name app.square",
            "tasks --limit 1000 --json",
        ],
        "why": [
            "why a task is where it is, and what happened to it",
            f"why {_ID}",
            f"why {_ID[-6:]}",
        ],
        "result": ["print the result of a task", f"result {_ID[-6:]} --wait 1m"],
        "output": ["print what a finished task printed and logged", f"output {_ID[-6:]}"],
        "failed": [
            "failed tasks, by function and error; with an ID all about one",
            "failed --since 12h",
            f"failed {_ID}",
        ],
        "retry": [
            "run failed tasks again, as new ones",
            "retry --name app.square --since 1h",
            f"retry {_ID} --from-start",
        ],
        "requeue": ["end the attempts of running tasks, and start them again", f"requeue {_ID}"],
        "cancel": ["cancel tasks", f"cancel {_ID} --kill", "cancel --name app.square"],
        "pause": ["start no task of a function until it is resumed", "pause app.square"],
        "resume": ["start the tasks of a paused function again", "resume app.square"],
        "signal": [
            "send a value to a task that waits for it",
            f"signal {_ID} approved true",
            "signal --key order-17 paid",
        ],
        "cache": [
            "the stored results of cached calls: list, clear",
            "cache",
            "cache clear app.fit",
        ],
        "schedules": [
            "what runs again and again: list, pause, run now, remove",
            "schedules",
            "schedules pause app.report",
        ],
    },
    "Look inside a task": {
        "show": [
            "its arguments, options, attempts, output, children and steps",
            f"show {_ID[-6:]}",
            "show --key order-17 --json",
        ],
        "stack": [
            "where a running task stands, with its memory and processor time",
            f"stack {_ID[-6:]}",
        ],
        "profile": [
            "the lines where the time of a running task goes",
            f"profile {_ID[-6:]} --seconds 5",
        ],
    },
    "Prepare a deploy": {
        "check": [
            "say what new code would do to unfinished work",
            "check --tasks app",
            "check --tasks app --save journals.gz",
        ],
    },
    "Watch a cluster": {
        "status": [
            "what is wrong, who leads, who is there, what is done",
            "status",
            "status --connect 10.0.0.1:7400 --tls tls/admin",
        ],
        "top": ["a live view of scores, queues and rates", "top --interval 5s"],
        "members": ["every member: who votes, who is there, its load", "members --json"],
        "events": [
            "what happened: elections, members, steals, faults",
            "events --follow",
            "events --kind became_leader --last 5",
        ],
    },
    "Operate a cluster": {
        "drain": ["have a node hand back its work and take no more", "drain n2 --grace 5m"],
        "undrain": ["have a drained node take work again", "undrain n2"],
        "remove": ["remove a member for good; its work goes elsewhere", "remove n2"],
        "handover": ["move leadership to another voter", "handover", "handover n3"],
        "certs": [
            "certificates for several machines",
            "certs init lab",
            "certs init ca",
            "certs node a --ca ca --out tls/a",
            "certs client scripts --ca ca --out tls/scripts --days 90",
            "certs admin ada --ca ca --out tls/admin",
            "certs token d --ca ca --at 10.0.0.1:7410",
            "certs worker-token --ca ca --at 10.0.0.1:7410 --ttl 30d",
            "certs tokens --ca ca",
            "certs revoke 5f0c1e2d3a4b6978 --ca ca",
            "certs show tls/a",
        ],
        "backup": [
            "write all that a running cluster holds into one file",
            "backup monday.backup --connect 10.0.0.1:7400 --tls tls/admin",
        ],
        "restore": [
            "make the data directory of a new cluster from a backup",
            "restore monday.backup --data-dir state",
        ],
        "force-new-cluster": [
            "continue from the latest log after a majority was lost",
            "force-new-cluster --connect 10.0.0.3:7400 --tls tls/admin --lost a,b",
            "force-new-cluster /var/lib/hustings/a/data",
        ],
    },
    "Learn and measure": {
        "demo": [
            "five nodes elect, work, lose their leader, finish",
            "demo",
            "demo src --out results",
        ],
        "class": [
            "nodes for a class to kill, freeze, cut off and heal, on a page with buttons",
            "class 5 --http 7480",
        ],
        "sim": [
            "simulate a cluster: elections, faults, the same by seed",
            "sim --seconds 2m --at 5:kill:leader",
            "sim --mtbf 20s --replay out.html",
        ],
        "bench": ["measure a cluster on this machine", "bench --nodes 3 --disk"],
    },
    "Settings": {
        "config": [
            "show every knob with its value, bounds and meaning",
            "config show --profile wan",
        ],
        "completion": ["print what completes commands in a shell", "completion bash"],
    },
}
"""Every command by its group, with its summary and then its examples. A test checks that each
example is valid."""
MODULES = (
    "nodes",
    "tasks",
    "inspecting",
    "checking",
    "watching",
    "operating",
    "learning",
    "settings",
)
"""The module of each group, in ``commands/``."""

FIRST_STEPS = ["up 3 --tasks app", "submit app.square 12", "status", "down"]
"""The examples of ``hustings --help``."""

_FOOTER = (
    "'hustings COMMAND --help' shows the options and examples of a command. Every command takes "
    "--json. A time is seconds, or text such as 500ms, 5m or 1h30m.",
    "Exit codes: 0 done, 1 the work failed, 2 bad input, 3 cut short (interrupt).",
)
_LEAST_WIDTH = 40


def format_overview(description: str, summaries: Mapping[str, str]) -> str:
    """Return the help of ``hustings`` itself, given the summary of each command."""
    width = max(_LEAST_WIDTH, shutil.get_terminal_size().columns - 2)
    indent = max(map(len, summaries)) + 4

    def section(title: str, rows: Mapping[str, str]) -> str:
        lines = (
            textwrap.fill(
                text,
                width,
                initial_indent=f"  {name}".ljust(indent),
                subsequent_indent=" " * indent,
            )
            for name, text in rows.items()
        )
        return "\n".join([f"{title}:", *lines])

    options = {"-h, --help": "show this help and exit", "--version": "print the version and exit"}
    parts = [
        "usage: hustings COMMAND [OPTIONS]",
        textwrap.fill(description, width),
        *(section(title, {n: summaries[n] for n in names}) for title, names in GROUPS.items()),
        section("Options", options),
        format_examples(FIRST_STEPS),
        *(textwrap.fill(text, width) for text in _FOOTER),
    ]
    return "\n\n".join(parts) + "\n"


def find_examples(command: str) -> list[str]:
    """Return the examples of a command such as ``"up"`` or ``"certs node"``."""
    words = command.split()
    listed = (line for group in GROUPS.values() for row in group.values() for line in row[1:])
    return [line for line in listed if line.split()[: len(words)] == words]


def paint_help(text: str) -> str:
    """Colour the headings of a help text, and the commands and options that it lists."""
    text = re.sub(r"(?m)^usage:|^\w[\w ]*:$", lambda found: paint(found[0], "bold"), text)
    names = r"(?m)(?<=^  )(?:-\w, )?[\w-]+"
    return re.sub(names, lambda found: paint(found[0], "cyan"), text)


def format_examples(lines: list[str]) -> str:
    """Return the section with these examples."""
    return "\n".join(["Examples:", *(f"  hustings {line}" for line in lines)])
