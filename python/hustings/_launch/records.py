"""Records of the clusters that this machine has launched: one private folder each."""

from __future__ import annotations

import json
import os
import re
import shutil
import socket
from contextlib import suppress
from pathlib import Path
from typing import IO, Any

from .. import certs
from .._base.written_files import load, write_private
from .._platform import files
from .._platform.processes import start_time
from ..errors import ConfigError

DEFAULT_NAME = "default"
STOPPING = "stopping-"
"""Begins the name of a cluster that could not be stopped everywhere."""
OTHER_PLACES = "give --data-dir DIR, or --in-memory to keep nothing"
"""The remedy for voters that cannot use the state folder."""
_NAME = re.compile(r"[A-Za-z0-9][A-Za-z0-9._-]{0,63}")
_FILE = "cluster.json"


def state_dir() -> Path:
    """Return HUSTINGS_STATE_DIR, else a folder below XDG_STATE_HOME. Raises ``ConfigError``."""
    given = os.environ.get("HUSTINGS_STATE_DIR")
    if given:
        return Path(given)
    base = os.environ.get("XDG_STATE_HOME")
    try:
        return (Path(base) if base else Path.home() / ".local" / "state") / "hustings"
    except RuntimeError:
        raise ConfigError("this user has no home; set HUSTINGS_STATE_DIR to a folder") from None


def voters_dir() -> Path:
    """Return where the voters of this host keep their data. Hosts may share a state folder."""
    return state_dir().absolute() / "voters" / socket.gethostname()


def remember_run(name: str, known: dict[str, Any]) -> None:
    """Keep what a later fetch needs of a cluster that has ended, without its secrets."""

    def public(options: dict[str, Any]) -> dict[str, Any]:
        return {k: x for k, x in options.items() if k not in ("env", "requirements", "packages")}

    by_host = {host: public(x) for host, x in known["plan"].get("host_options", {}).items()}
    plan = public(known["plan"]) | {"host_options": by_host}
    (folder := state_dir() / "runs").mkdir(mode=0o700, exist_ok=True)
    write_private(folder / f"{known['id']}.json", json.dumps(known | {"name": name, "plan": plan}))


def all_runs() -> list[dict[str, Any]]:
    """Return what is known of the clusters that run or have left files, the latest last."""
    ended = [load(path) for path in state_dir().glob("runs/*.json")]
    running = [known | {"name": x.name} for x in Record.all() if (known := x.read())]
    return sorted(filter(None, ended + running), key=lambda known: known.get("began", 0))


class Record:
    """The folder of one cluster. It need not exist."""

    def __init__(self, name: object) -> None:
        if not isinstance(name, str) or not _NAME.fullmatch(name):
            raise ConfigError(f"name={name!r}: give up to 64 letters, digits, '.', '_' or '-'")
        self.name = name
        self.folder = state_dir().absolute() / "clusters" / name
        self._lock: IO[bytes] | None = None

    @staticmethod
    def all() -> list[Record]:
        """Return the records that exist, by name."""
        return [
            Record(path.parent.name) for path in sorted(state_dir().glob(f"clusters/*/{_FILE}"))
        ]

    def read(self) -> dict[str, Any] | None:
        """Return what is known of the cluster, or ``None`` if there is none."""
        try:
            found: dict[str, Any] = json.loads((self.folder / _FILE).read_text("utf-8"))
        except FileNotFoundError:
            return None
        except (OSError, ValueError) as error:
            raise ConfigError(f"{self.folder / _FILE} cannot be read: {error}") from None
        return found

    def write(self, known: dict[str, Any]) -> None:
        """Replace what is known of the cluster."""
        write_private(self.folder / _FILE, json.dumps(known, indent=1))

    def lock(self) -> bool:
        """Take the cluster for this process. Returns False if another one starts or owns it."""
        if self._lock is None:
            self.folder.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
            self.folder.mkdir(mode=0o700, exist_ok=True)
            file = (self.folder / "lock").open("ab")
            try:
                files.lock(file.fileno(), wait=False)
            except OSError as error:  # some shared file systems have no locks
                if isinstance(error, BlockingIOError) or not self._note_owner():
                    file.close()
                    return False
            self._lock = file
        return True

    def _note_owner(self) -> bool:
        """Stands in for the lock. Returns False if another process of this machine has it."""
        owner, host = load(self.folder / "owner"), socket.gethostname()
        if owner.get("host") == host and start_time(owner["pid"]) == owner["began"]:
            return False
        owner = {"host": host, "pid": os.getpid(), "began": start_time(os.getpid())}
        write_private(self.folder / "owner", json.dumps(owner))
        return True

    def unlock(self) -> None:
        """Undo :meth:`lock`."""
        if self._lock is not None:
            (self.folder / "owner").unlink(missing_ok=True)
            self._lock.close()
            self._lock = None

    @property
    def unused_mark(self) -> Path:
        """A file that exists until the first client has connected."""
        return self.folder / "unused"

    def client_certificate(self, authority: Path) -> Path:
        """Return the folder with this machine's certificate, which is issued if necessary."""
        folder = self.folder / "client"
        if certs.needs_certificate(folder):
            certs.issue("admin", "launcher", ca=authority, out=folder)
        return folder

    def set_aside(self, known: dict[str, Any]) -> None:
        """Free the name of a cluster that could not be stopped everywhere."""
        rest = Record(STOPPING + known["id"])
        self.unlock()
        with suppress(FileNotFoundError):
            self.write(known | {"keep": False})
            self.folder.rename(rest.folder)

    def remove(self) -> None:
        """Forget the cluster, with its keys."""
        self.unlock()
        shutil.rmtree(self.folder, ignore_errors=True)
