"""The interface that all launchers have."""

from __future__ import annotations

import abc
from pathlib import Path
from typing import Any, ClassVar

from .. import _core
from .records import Record

STOPPED, GONE = "stopped", "was gone"
"""Results of :meth:`Launcher.stop` for a node that has ended."""


class Launcher(abc.ABC):
    """Starts, finds and stops the nodes of one cluster."""

    kind: ClassVar[str]
    has_queue: ClassVar[bool] = True
    """Whether nodes that are late may still be waiting for their turn."""

    def __init__(self, record: Record, known: dict[str, Any]) -> None:
        """``known`` has the cluster's ``id``, the user's ``plan``, and what a launcher adds."""
        self.record, self.known = record, known
        self.plan: dict[str, Any] = known["plan"]

    @property
    @abc.abstractmethod
    def authority(self) -> Path:
        """The folder of the cluster's certificate authority."""

    @abc.abstractmethod
    def start(self, timeout: float) -> None:
        """Start the nodes that do not run. Raises ``LaunchError``."""

    @abc.abstractmethod
    def addresses(self, *, is_lost: bool) -> list[str]:
        """Return where this machine reaches nodes now. Called each second while it is attached.

        Args:
            is_lost: None of the addresses that were returned before answers.

        Raises:
            LaunchError: The cluster has ended.
        """

    @abc.abstractmethod
    def waits_for(self, client: _core.Client | None) -> str:
        """Return what the start still waits for; empty if the cluster is ready."""

    @abc.abstractmethod
    def explain(self) -> str:
        """Return why the cluster is not ready, from the logs of its nodes or from the queue."""

    @abc.abstractmethod
    def stop(self, grace: float) -> dict[str, str]:
        """End all nodes and remove their data. Returns what became of each."""

    @abc.abstractmethod
    def detach(self) -> None:
        """End what this process runs to reach the nodes."""
