"""The interface through which a dashboard reads and controls a cluster."""

from __future__ import annotations

from typing import Any, Protocol

from ... import _core
from ..._local.nodes import LocalNode
from ..._local.supervisor import Supervisor


class DashboardSource(Protocol):
    """The part of ``Cluster`` that a dashboard uses. The methods are documented there."""

    _client: _core.Client
    _is_local: bool
    _supervisor: Supervisor[LocalNode]
    _open: bool

    def tasks(self, state: str | None, limit: int | None) -> list[dict[str, Any]]: ...
    def kill(self, node: LocalNode) -> LocalNode: ...
    def freeze(self, node: LocalNode) -> LocalNode: ...
    def resume(self, node: LocalNode) -> LocalNode: ...
    def restart(self, node: LocalNode) -> LocalNode: ...
    def heal(self) -> None: ...
    def _explain(self, task: str) -> dict[str, Any]: ...
