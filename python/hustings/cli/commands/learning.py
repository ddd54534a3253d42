"""The commands that demonstrate, simulate and measure a cluster."""

from __future__ import annotations

from argparse import ArgumentParser

from ..arguments import (
    Run,
    add_flag,
    add_list,
    add_time,
    duration,
    hours,
    port,
    run_of,
)


def define_demo(p: ArgumentParser) -> Run:
    p.add_argument(
        "folder", nargs="?", help="a folder with .py files (default: the standard library)"
    )
    p.add_argument("--out", default=".", metavar="DIR", help="where the picture and the CSV go")
    add_flag(p, "--kill-entry", "also kill the node the client first spoke to")
    p.add_argument("--profile", default="ci", help="timing: ci (default), lan, lan_fast, wan")
    return run_of("demo")


def define_class(p: ArgumentParser) -> Run:
    p.add_argument("n", type=int, nargs="?", default=5, metavar="N", help="how many (default 5)")
    p.add_argument(
        "--http", type=port, default=7480, metavar="PORT", help="where the page is (default 7480)"
    )
    p.add_argument("--profile", help="timing: lan (default), lan_fast, ci, wan, raft, classic")
    return run_of("lesson")


def define_sim(parser: ArgumentParser) -> Run:
    parser.add_argument("--nodes", type=int, default=5, help="voters, 1 to 9 (default 5)")
    parser.add_argument("--seed", type=int, default=0, help="the same seed, the same run")
    add_time(parser, "--seconds", "virtual time (default 60s)", 60.0, read=duration)
    parser.add_argument(
        "--hours",
        type=hours,
        metavar="N",
        help="instead: schedules and waiting tasks for N virtual hours of faults, on all cores",
    )
    parser.add_argument("--profile", help="lan (default), lan_fast, wan, ci, raft, classic")
    add_list(
        parser,
        "--at",
        "T:ACTION[:NODE...]",
        'e.g. --at 5:kill:leader --at "8:partition:n1,n2:n3,n4,n5" --at 12:heal',
    )
    parser.add_argument("--tasks", type=float, default=0.0, metavar="N", help="tasks a second (0)")
    parser.add_argument("--workers", type=int, default=0, help="nodes that only work (0)")
    add_flag(parser, "--failing-disks", "simulate disks that can fail")
    add_time(parser, "--mtbf", "mean time between failures", read=duration)
    add_time(parser, "--mttr", "and to repair (default 5s)", 5.0, read=duration)
    parser.add_argument("--kinds", default="kill", help="what fails: kill,freeze,partition")
    parser.add_argument("--plot", metavar="FILE", help="draws the elections into this file")
    parser.add_argument(
        "--replay", metavar="FILE", help="a page that plays the elections, e.g. out.html"
    )
    return run_of("sim")


def define_bench(parser: ArgumentParser) -> Run:
    parser.add_argument("--nodes", type=int, default=3, metavar="N", help="voters (default 3)")
    parser.add_argument(
        "--workers", type=int, default=0, metavar="N", help="more nodes (default 0)"
    )
    parser.add_argument("--slots", type=int, help="callbacks at once on a node (default: by cores)")
    add_flag(parser, "--disk", "keep state on disk, in a new folder")
    parser.add_argument("--data-dir", metavar="DIR", help="keep state there: the disk to measure")
    parser.add_argument(
        "--run-in", choices=["process", "thread"], default="process", help="where tasks run"
    )
    parser.add_argument("--tasks", type=int, default=50_000, metavar="N", help="a round (50000)")
    parser.add_argument("--rounds", type=int, default=5, metavar="N", help="of each (default 5)")
    add_time(
        parser,
        "--seconds",
        "at each rate, where latency is measured (default 3s)",
        3.0,
        read=duration,
    )
    parser.add_argument(
        "--sections",
        default="throughput,latency,fanout,payload",
        help="of throughput,latency,fanout,payload,pools; all but the last by default",
    )
    parser.add_argument("--out", metavar="FILE", help="writes the figures there as JSON too")
    return run_of("bench")
