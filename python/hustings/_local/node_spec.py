"""Describes a native node, and makes one from its description."""

from __future__ import annotations

import os
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any

from .. import _core
from .._client.registry import declare_schedules, import_tasks, register
from .scoring import ScoreFn, keep_scoring

ANY_PORT = "127.0.0.1:0"


@dataclass(frozen=True, kw_only=True)
class NodeSpec:
    """The arguments of ``_core.Node``, and the modules whose ``tasks`` it has from the start.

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
    listen: str = ANY_PORT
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
    config: Mapping[str, float | str] = field(default_factory=dict)
    may_vote: bool = True
    data_dir: str | None = None
    runner_argv: Sequence[str] = ()
    runner_env: Mapping[str, str] = field(default_factory=dict)
    metrics: tuple[str, bool] | None = None
    http: tuple[str, bool] | None = None
    http_tls: str | os.PathLike[str] | None = None
    http_failures: bool = False
    http_values: bool = False
    http_start: str | None = None
    tls: str | os.PathLike[str] | None = None
    enrolment: tuple[str, str | os.PathLike[str]] | None = None
    otlp: str | None = None
    tasks: Sequence[str] = ()
    score_fn: ScoreFn | None = None

    @property
    def own_score(self) -> bool:
        """True if the node is told its score."""
        return self.score_fn is not None


def create_native(spec: NodeSpec) -> _core.Node:
    """Return a node in this process that does not listen yet."""
    functions, node = import_tasks(spec.tasks), _core.Node(spec)
    for name, reference in functions.items():
        register(node, name, reference, modules=spec.tasks)
    declare_schedules(node, functions, spec.allow_pickle)
    return node


def start_scoring(node: _core.Node, spec: NodeSpec) -> None:
    """Call the ``score_fn`` of a listening node, if it has one, until the node ends."""
    if spec.score_fn is not None:
        keep_scoring(node, spec.score_fn, float(spec.config["election.score_period_s"]))
