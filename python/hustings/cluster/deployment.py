"""How a cluster's nodes are run: by others, or by a launcher. See also ``local``."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

from .. import _core
from .._local.nodes import LocalNode
from .._local.supervisor import Supervisor
from ..history.members import Member

if TYPE_CHECKING:
    from .._launch.attachment import Attachment


class Deployment:
    """The nodes behind a ``Cluster``. This base class is a connection to nodes that others run."""

    delivery_s = 30.0
    """How long the last outcomes may take from the cluster to their futures."""
    needs_last_state = True
    """Whether the client must read status and tasks before it ends the nodes."""

    def __init__(
        self,
        client: _core.Client,
        supervisor: Supervisor[Any] | None = None,
        data_dir: str | None = None,
    ) -> None:
        self.client = client
        self.supervisor: Supervisor[LocalNode] = supervisor or Supervisor(client, (), lambda x: x)
        self.data_dir = data_dir
        """The directory in which unfinished tasks outlast the nodes."""

    @property
    def owns_nodes(self) -> bool:
        """True if the nodes end when the cluster is closed."""
        return False

    def how_to_keep_data(self) -> str:
        """Return a remedy if the data of the cluster ends when it is closed."""
        return "give data_dir=" if self.owns_nodes and self.data_dir is None else ""

    def local_nodes(self) -> list[LocalNode]:
        """Return the nodes that ``Cluster.local`` and ``add_node`` have started."""
        return []

    def why_lost(self) -> str:
        """Return why no task can finish any more; empty unless that is certain."""
        is_lost = self.supervisor.nodes and not self.supervisor.has_majority()
        return "a majority of its voters is gone" if is_lost else ""

    def forget(self, node: LocalNode | Member) -> None:
        """Release what is kept for a removed member."""
        self.supervisor.links.forget(node.name)

    def describe(self) -> str:
        """Return the state of the nodes, for ``repr``."""
        return f"connected to {self.client.connected_to or 'nobody'}"

    def close(self) -> None:
        """Stop the nodes that the cluster owns. A connection owns none."""


class LaunchedDeployment(Deployment):
    """Nodes on other machines, started by SSH or Slurm."""

    delivery_s = 3_600.0  # large results may have to pass a slow link

    def __init__(self, attachment: Attachment) -> None:
        super().__init__(attachment.client)
        self.attachment = attachment

    @property
    def owns_nodes(self) -> bool:
        return self.attachment.is_owner

    def how_to_keep_data(self) -> str:
        return "give keep=True; they then last until `hustings down`" if self.owns_nodes else ""

    def why_lost(self) -> str:
        # Missing answers are no reason to give up: this machine may be the one that is offline.
        return self.attachment.ended

    def shut_down(self, grace: float) -> str:
        """Stop the nodes, also those of a kept cluster. Return a message if some may still run."""
        self.needs_last_state = False
        return self.attachment.shut_down(grace)

    def close(self) -> None:
        self.attachment.close()
