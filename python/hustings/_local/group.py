"""Single nodes that were started together."""

from __future__ import annotations

import time
from collections.abc import Iterable, Sequence
from types import TracebackType
from typing import TYPE_CHECKING, Any

from .._client.members import Leader, Member, html_table, score_text
from .._durations import Duration
from ..errors import WaitTimeoutError
from ..future import Deadline
from .single import NAMES

if TYPE_CHECKING:
    from ..history.events import EventLog
    from ..node import Node

_POLL_S = 0.01


class NodeGroup(Sequence["Node"]):
    """The nodes of ``Node.start_all``, by index or by name. ``hs.viz`` plots them, and the end of
    its ``with`` stops them."""

    def __init__(self, nodes: Iterable[Node]) -> None:
        self._nodes = list(nodes)

    @property
    def addresses(self) -> list[str]:
        """The addresses for clients: ``Cluster.connect(*nodes.addresses)``."""
        return [str(node.client_address) for node in self._nodes]

    @property
    def leader(self) -> Leader | None:
        """The leader of the newest term that a running node knows, or ``None``."""
        ended = {node.id for node in self._nodes if node.state != "running"}
        known = [node.leader for node in self._running()]
        alive = [leader for leader in known if leader is not None and leader.id not in ended]
        return max(alive, key=lambda leader: leader.term, default=None)

    def wait_leader(self, timeout: Duration = 30.0) -> Leader:
        """Block until a node leads. Raises ``WaitTimeoutError``."""
        deadline = Deadline(timeout)
        while (leader := self.leader) is None:
            if deadline.passed():
                raise WaitTimeoutError(f"no leader is known after {timeout} s: {self!r}")
            time.sleep(_POLL_S)
        return leader

    @property
    def events(self) -> EventLog:
        """The history of all nodes, also of those that have ended."""
        from ..history.events import EventLog

        return EventLog((row for node in self._nodes for row in node._single.rows()), NAMES)

    def members(self) -> list[Member]:
        """The members as the leader knows them, or another node if the leader is elsewhere."""
        running = sorted(self._running(), key=lambda node: node.role != "leader")
        return next(filter(None, (node._known_members() for node in running or self._nodes)), [])

    def stop(self, grace: float = 30.0) -> None:
        """Stop all nodes, the leader last. Each may take ``grace`` seconds to finish its tasks."""
        leader = self.leader
        for node in self._running():
            node._known_members()  # a stopped node cannot be asked, and plots need the members
        for node in sorted(self._nodes, key=lambda x: leader is not None and x.id == leader.id):
            node.stop(grace)

    def _running(self) -> list[Node]:
        return [x for x in self._nodes if x.state == "running" and x.failure is None]

    def __getitem__(self, index: Any) -> Any:
        if isinstance(index, (str, Leader, Member)):
            name = index if isinstance(index, str) else index.name
            return {node.name: node for node in self._nodes}[name]
        return self._nodes[index]

    def __len__(self) -> int:
        return len(self._nodes)

    def __enter__(self) -> NodeGroup:
        return self

    def __exit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        trace: TracebackType | None,
    ) -> None:
        self.stop()

    def __repr__(self) -> str:
        return f"NodeGroup({', '.join(f'{node.name} {node.state}' for node in self._nodes)})"

    def _repr_html_(self) -> str:
        running = self._running()
        rows = [
            (x.name, x.role, x.term, score_text(x.score, x.load["synthetic"]), x.address)
            if x in running
            else (x.name, x.state, "", "", x.address)
            for x in self._nodes
        ]
        return html_table(f"{len(self)} nodes", ("node", "role", "term", "score", "address"), rows)
