"""Describes a native node, and starts those of local clusters."""

from __future__ import annotations

import os
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import Any

from .. import _core
from .._client.registry import declare_schedules, import_tasks, register
from .scoring import ScoreFn, keep_scoring


@dataclass(frozen=True, kw_only=True)
class NodeSpec:
    """The arguments of ``_core.Node``.

    ``clients``: where a listener for clients alone is, and where they reach it, if elsewhere.
    ``tls``: the folder with its certificate; ``http_tls``: that of a client's, with which the
    page asks its cluster. ``enrolment``: where it admits nodes that have a token, and the
    folder of the authority. ``otlp``: whom it sends spans; refused with ``ConfigError`` by a
    build without the cargo feature ``otel``.

    It stands at the origin unless ``position`` says otherwise. Without ``runner_argv`` it runs
    no tasks. ``metrics`` and ``http`` are addresses for Prometheus and for the live page, each
    with whether it may be other than loopback. ``http_failures``: the page tells the texts of
    failed tasks in any case; ``http_values``: their arguments, results and signals too;
    ``http_start``: the command that it shows for nodes that are gone.
    """

    name: str
    listen: str = "127.0.0.1:0"
    advertise: str | None = None
    clients: tuple[str, str | None] | None = None
    position: tuple[float, float] = 0.0, 0.0
    slots: int = 1
    labels: Mapping[str, str] | None = None
    resources: Mapping[str, float] | None = None
    allow_pickle: bool = False
    allow_threads: bool = False
    allow_faults: bool = False
    load: Mapping[str, Any] | None = None
    config: Mapping[str, float | str] | None = None
    may_vote: bool = True
    data_dir: str | os.PathLike[str] | None = None
    runner_argv: Sequence[str] = ()
    runner_env: Mapping[str, str] | None = None
    metrics: tuple[str, bool] | None = None
    http: tuple[str, bool] | None = None
    http_tls: str | os.PathLike[str] | None = None
    http_failures: bool = False
    http_values: bool = False
    http_start: str | None = None
    tls: str | os.PathLike[str] | None = None
    enrolment: tuple[str, str | os.PathLike[str]] | None = None
    otlp: str | None = None
    own_score: bool = False


def bind_local_node(
    tasks: Sequence[str] = (), score_fn: ScoreFn | None = None, **fields: Any
) -> _core.Node:
    """Return a listening node with the tasks of these modules."""
    functions, spec = import_tasks(tasks), NodeSpec(**fields, own_score=score_fn is not None)
    node = _core.Node(spec)
    for name, reference in functions.items():
        register(node, name, reference)
    declare_schedules(node, functions, spec.allow_pickle)
    node.bind()
    if score_fn is not None:
        keep_scoring(node, score_fn, fields["config"]["election.score_period_s"])
    return node
