"""The private folder that the jobs of one Slurm cluster share.

::

    setup.json       the user's options and environment
    ca/              the authority
    v1/data, ...     the data directory of each voter; its jobs use it one after the other
    v1/address       where that voter listens now
    v1/claims/       which process uses the data
    v1/term          when its job ends; rewritten while it takes part
    v1/awaited       its job has ended in order, and no successor has started yet
    erase            the values in an external store that the last job has yet to delete
    cutoffs/         tasks that ran when a job reached its limit
    runs/            the run folder of each job
    logs/            the output of each job

Only the last two outlive the cluster.
"""

from __future__ import annotations

import json
import os
import time
from contextlib import suppress
from pathlib import Path
from typing import Any

from .._base.written_files import load, write_private
from .._inspect.names import in_one_line
from .slurm_queue import Queue
from .slurm_terms import Term

OWNER_LEASE_S = 600.0
"""A cluster that is not kept ends when its script has given no sign for so long."""
ENDED = "ended"
"""The file in a run folder after which nothing more is reported there."""
_PRESENT_S = 10.0
_TAIL_BYTES = 2_000


class SharedFolder:
    """An existing folder."""

    def __init__(self, path: Path) -> None:
        self.path = path
        self.setup: dict[str, Any] = json.loads((path / "setup.json").read_text("utf-8"))
        self.queue = Queue(path, self.setup)
        self.voters = [f"v{number + 1}" for number in range(self.setup["voters"])]

    def addresses(self) -> list[str]:
        """Return where the voters listen, or last did."""
        found = []
        for voter in self.voters:
            with suppress(OSError):
                found.append((self.path / voter / "address").read_text("utf-8"))
        return list(dict.fromkeys(found))

    def announce(self, voter: str, address: str) -> None:
        """Say where a voter listens."""
        write_private(self.path / voter / "address", address)

    def note_term(self, voter: str, term: Term | None) -> None:
        """Say that a voter takes part now, or that it leaves."""
        write_private(self.path / voter / "term", json.dumps({"at": time.time(), "term": term}))

    def terms(self) -> dict[str, Term]:
        """Return the terms of the voters that take part now."""
        notes = {voter: load(self.path / voter / "term") for voter in self.voters}
        since = time.time() - _PRESENT_S
        return {k: Term(*x["term"]) for k, x in notes.items() if x.get("term") and x["at"] > since}

    def away_since(self, voter: str) -> float:
        """Return when a voter last took part, or else when its first job was ordered."""
        return float(load(self.path / voter / "term").get("at", time.time()))

    def must_found(self, voter: str) -> bool:
        """Return True if the voter is the first that ever ran, and the cluster has no log yet."""
        with suppress(FileExistsError):
            os.symlink(voter, self.path / "founder")  # atomic also on NFS
        return os.readlink(self.path / "founder") == voter and not (self.path / "founded").exists()

    def note_founded(self) -> None:
        """From now on no voter founds a cluster, even if it has lost its data."""
        (self.path / "founded").touch()

    def renew_lease(self, *, is_kept: bool) -> None:
        """Give a sign of the script that owns the cluster, or say that none does."""
        if is_kept:
            (self.path / "owner").unlink(missing_ok=True)
        else:
            (self.path / "owner").touch()

    def note_stop(self, grace: float) -> None:
        """Tell all jobs to end within this time, and to order no others."""
        write_private(self.path / "stop", str(grace))

    def note_erase(self, url: str, cluster: str) -> None:
        """Tell the last job that ends to delete these values."""
        write_private(self.path / "erase", json.dumps({"url": url, "cluster": cluster}))

    def values_to_erase(self) -> dict[str, str]:
        """Return the arguments of :meth:`note_erase`; nothing once the values are deleted."""
        return load(self.path / "erase")

    def note_erased(self) -> None:
        """The values are deleted."""
        (self.path / "erase").unlink(missing_ok=True)

    def stop_grace(self) -> float | None:
        """Return the seconds in which a job must end; ``None`` while the cluster goes on."""
        with suppress(OSError):
            return float((self.path / "stop").read_text("utf-8"))
        with suppress(OSError):
            if time.time() - (self.path / "owner").stat().st_mtime > OWNER_LEASE_S:
                return 0.0
        try:
            (self.path / "setup.json").stat()
        except FileNotFoundError:
            return 0.0
        except OSError:
            pass  # the file system may be back later
        return None

    def last_words(self) -> str:
        """Return the last line of the latest log."""
        with suppress(OSError, ValueError, IndexError):
            latest = max((self.path / "logs").iterdir(), key=lambda path: path.stat().st_mtime)
            with latest.open("rb") as file:
                file.seek(max(0, file.seek(0, os.SEEK_END) - _TAIL_BYTES))
                lines = file.read().decode("utf-8", "replace").strip().splitlines()
            # The line about a failed set-up command comes after what that has said.
            said = " ".join(lines[-2:]) if " of setup= " in lines[-1] else lines[-1]
            return f"{latest.stem} said: {in_one_line(said)} (see {latest})"
        return f"no job wrote a log; the compute nodes must be able to write to {self.path}"
