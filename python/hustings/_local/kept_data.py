"""The data of ``hustings up`` in the state folder, which outlasts its nodes."""

from __future__ import annotations

import json
import shlex
import shutil
from collections.abc import Sequence
from pathlib import Path
from urllib.parse import quote

from .._base.written_files import load, write_private
from ..errors import ConfigError, StorageError
from .arguments import usual_voters
from .held_work import stored_work


def voter_dir(parent: Path, listen: str) -> Path:
    """Return the data directory of the voter that listens there. Its claims are beside it."""
    return parent / quote(listen.replace(":", "_"), "", errors="surrogateescape") / "data"


class KeptData:
    """The voters' folders, and the nodes and tasks that they belong to. They need not exist."""

    def __init__(self, folder: Path) -> None:
        self.folder = folder
        self._path = folder / "cluster.json"

    def find_ports(self, count: int, first_port: int | None, tasks: Sequence[str]) -> list[int]:
        """Return the ports of the nodes that continue the data; none if there is no data. Raises
        ``ConfigError`` if it belongs to other nodes or tasks."""
        if not self.folder.exists():
            return []
        remedy = "discard it with: hustings down --force"
        if not (known := load(self._path)):
            raise ConfigError(f"{self._path} cannot be read; to start without that data, {remedy}")
        ports: list[int] = known["ports"]
        are_same_ports = first_port is None or ports == [*range(first_port, first_port + count)]
        if len(ports) != count or not are_same_ports or set(tasks) != set(known["tasks"]):
            words = ["hustings", "up", str(len(ports))]
            words += [word for module in known["tasks"] for word in ("--tasks", module)]
            raise ConfigError(
                f"{self.folder} has the data of a cluster with other nodes or --tasks (n1 at port "
                f"{ports[0]}); continue it with `{shlex.join(words)}`, or {remedy}"
            )
        # Two projects may both have a module `tasks`.
        if tasks and (project := Path(known["cwd"])).is_dir() and not project.samefile("."):
            raise ConfigError(
                f"{self.folder} has the data of a cluster with the --tasks of {project}; continue "
                f"it in that folder, give this one a --data-dir, or {remedy}"
            )
        return ports

    def create(self, ports: Sequence[int], tasks: Sequence[str]) -> None:
        """Begin the data of a new cluster. Raises ``OSError``."""
        self.folder.mkdir(mode=0o700, parents=True)
        known = {"ports": list(ports), "tasks": list(tasks), "cwd": str(Path.cwd())}
        write_private(self._path, json.dumps(known))

    def work(self) -> list[str]:
        """Return what the stopped voters hold. Raises ``HustingsError`` if that cannot be seen."""
        if not (ports := load(self._path).get("ports")):
            raise StorageError(f"{self._path} cannot be read")
        voters = ports[: usual_voters(len(ports))]
        return stored_work([voter_dir(self.folder, f"127.0.0.1:{port}") for port in voters])

    def discard(self) -> None:
        """Remove the data. Raises ``StorageError``."""
        # In one step, so that an interruption leaves no part of a cluster.
        aside = self.folder.with_name(f"{self.folder.name}-discarded")
        shutil.rmtree(aside, ignore_errors=True)
        try:
            shutil.rmtree(self.folder.rename(aside))
        except OSError as error:
            raise StorageError(f"{self.folder} cannot be removed: {error}") from None
