"""The interface that all launchers have."""

from __future__ import annotations

import abc
import os
from pathlib import Path
from typing import Any, ClassVar

from .. import _core
from .._base.warning import say, warn
from ..errors import LaunchError
from .fetching import Fetch, Output, some
from .records import Record, all_runs, remember_run
from .reports import Reports

STOPPED, GONE = "stopped", "was gone"
"""Results of :meth:`Launcher.stop` for a node that has ended."""


class Launcher(abc.ABC):
    """Starts, finds and stops the nodes of one cluster."""

    known: dict[str, Any]
    """The cluster's record, by which a later process finds its nodes."""

    @abc.abstractmethod
    def start(self, timeout: float) -> None:
        """Start the nodes that do not run."""

    @abc.abstractmethod
    def addresses(self, *, is_lost: bool) -> list[str]:
        """Return where this machine reaches nodes now. An attachment calls it each second.

        Args:
            is_lost: None of the addresses that were returned before answers.

        Raises:
            LaunchError: The cluster has ended.
        """

    @abc.abstractmethod
    def stop(self, grace: float) -> dict[str, str]:
        """End all nodes, and return what became of each. Logs and written files stay."""


class RemoteLauncher(Launcher):
    """A launcher for other machines: the cluster has a name and TLS, and its output and files must
    travel. ``start`` raises ``LaunchError``, and ``stop`` removes the nodes' data and keys."""

    kind: ClassVar[str]
    has_shared_files: ClassVar[bool]
    """Whether the nodes are known to read the script's file system."""
    has_queue: ClassVar[bool] = True
    """Whether nodes that are late may still be waiting for their turn."""

    def __init__(self, record: Record, known: dict[str, Any]) -> None:
        """``known`` has the cluster's ``id``, the user's ``plan``, and what a launcher adds."""
        self.record, self.known = record, known
        self.plan: dict[str, Any] = known["plan"]
        self.reports = Reports()
        self._fetched: set[Output] = set()
        self._folder_here = Path.cwd()

    @classmethod
    def comparable(
        cls, known: dict[str, Any], plan: dict[str, Any]
    ) -> tuple[dict[str, Any], dict[str, Any]]:
        """Return the plan of a running cluster and a new one, equal if it can take that over."""
        return known["plan"], plan

    @property
    @abc.abstractmethod
    def authority(self) -> Path:
        """The folder of the cluster's certificate authority."""

    @abc.abstractmethod
    def waits_for(self, client: _core.Client | None) -> str:
        """Return what the start still waits for; empty if the cluster is ready."""

    @abc.abstractmethod
    def explain(self) -> str:
        """Return why the cluster is not ready, from the logs of its nodes or from the queue."""

    @abc.abstractmethod
    def erase_values(self, url: str, cluster: str) -> str:
        """Have the machines of the stopped nodes delete the values in the external store, which
        this one may not reach. Returns why that fails, or an empty text."""

    @abc.abstractmethod
    def detach(self) -> None:
        """End what this process runs to reach the nodes."""

    @abc.abstractmethod
    def catch_up(self) -> None:
        """Show all that the nodes have reported until now."""

    @abc.abstractmethod
    def outputs(self) -> tuple[list[Output], dict[str, str]]:
        """Return the files that tasks have written, and why some nodes cannot tell."""

    @abc.abstractmethod
    def read_piece(self, node: str, path: str, offset: int) -> bytes:
        """Return a piece of such a file."""

    def fetch(self, into: str | os.PathLike[str] | None) -> list[Path]:
        """See ``Cluster.fetch``."""
        folder = Path(self._folder_here if into is None else into).expanduser().resolve()
        (outputs, failures), fetch = self.outputs(), Fetch(folder, self.read_piece)
        fetch.run(outputs)
        self._fetched.update(fetch.copies)
        copies = sorted(set(fetch.copies.values()))
        if not (failures or fetch.failures):
            self._tell_of_other_runs()
        if later := some(x.name for x in outputs if x.is_later):
            warn(
                f"these files were changed after the cluster had ended, as by a later run: {later}"
            )
        if earlier := some(path.relative_to(folder) for path in fetch.outdated()):
            say(f"these files are from an earlier fetch, and not from this one: {earlier}")
        if fetch.renamed:
            names = some(path.relative_to(folder) for path in fetch.renamed)
            warn(
                f"files of the same names have other contents, so these were put beside: {names}. "
                "If a task ran twice, either may be incomplete"
            )
        if failures := failures | fetch.failures:
            reasons = "; ".join(f"{node}: {reason}" for node, reason in failures.items())
            raise LaunchError(f"{len(copies)} files are fetched, but not all ({reasons})")
        return copies

    def _tell_of_other_runs(self) -> None:
        """A script that skips existing files has a part of its output in an interrupted run."""
        others = []
        for run in [x for x in all_runs() if x.get("is_unfetched")]:
            if run["id"] == self.known["id"]:
                remember_run(run["name"], run | {"is_unfetched": False})
            elif run.get("folder") == self.known.get("folder"):
                others.append(run["id"])
        if others:
            say(
                f"{len(others)} other run(s) from this folder left files that were never fetched. "
                f"Get those of the last one with: hustings fetch {others[-1]}"
            )

    def tell_of_outputs(self, *, has_ended: bool) -> None:
        """Name the files that are not on this machine, and remember where they are."""
        outputs, failures = self.outputs()
        left = [x for x in outputs if x not in self._fetched and not x.found_in(self._folder_here)]
        if has_ended and (outputs or failures):
            remember_run(self.record.name, self.known | {"is_unfetched": bool(left)})
        if left:
            paths = [os.path.dirname(x.path) for x in left if x.node == left[0].node]
            say(
                f"tasks have written {some(x.name for x in left)}. The files stay on "
                f"{some(x.node for x in left)}, as in {some([os.path.commonpath(paths)])}. Get "
                f"them with cluster.fetch(), or: hustings fetch {self.known['id']}"
            )
