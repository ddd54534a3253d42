"""The folders into which runners unpack bundles: one for each bundle, shared on a machine.

A runner holds a shared lock on its folder. Each runner that unpacks or exits removes the folders
that nobody holds, so those of killed runners go too.
"""

from __future__ import annotations

import atexit
import os
import shutil
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

from .._platform.files import lock, private_folder
from .._serialization.shipping.bundle import Bundle

_PREFIX = "hustings-code"
_EARLIER_S = 2
"""Unpacked files are dated back, so that a change in the same second shows."""


class UnpackedCopy:
    """The folder with the files of a bundle. It stays as long as this process."""

    def __init__(self, name: str, bundle: Bundle) -> None:
        self._bundle, self._folder = bundle, private_folder(_PREFIX) / name
        self.root = self._folder / "tree"
        self._held: int | None = None
        atexit.register(self._release, os.getpid())

    def prepare(self, client: int | None) -> None:
        """Before a client's first task on this machine, write the files that are missing or that
        tasks of other clients have changed. ``None``: for a task that another has submitted, which
        finds the files as that one has left them."""
        done = self._folder / f"client-{client}"
        if self._is_held() and done.exists():
            return
        with _locked(private_folder(_PREFIX)):
            if not self._is_held():
                _remove_unused(self._folder.parent)
                self._folder.mkdir(exist_ok=True)
                self._held = os.open(self._folder, os.O_RDONLY)
                lock(self._held, shared=True)
            if not done.exists():
                with (self._folder / "began").open("ab") as file:
                    began = int(os.fstat(file.fileno()).st_mtime)
                self._bundle.unpack(self.root, began - _EARLIER_S)
                done.touch()
                (self._folder / f"client-{None}").touch()

    def _is_held(self) -> bool:
        """Return False also if a task or a cleaner has removed the folder."""
        with suppress(FileNotFoundError):
            return self._held is not None and os.path.samefile(self._held, self._folder)
        return False

    def _release(self, process: int) -> None:
        if os.getpid() == process and self._held is not None:
            os.close(self._held)
            with suppress(OSError), _locked(self._folder.parent):
                _remove_unused(self._folder.parent)


@contextmanager
def _locked(folder: Path, *, wait: bool = True) -> Iterator[None]:
    descriptor = os.open(folder, os.O_RDONLY)
    try:
        lock(descriptor, wait=wait)
        yield
    finally:
        os.close(descriptor)


def _remove_unused(parent: Path) -> None:
    for folder in list(parent.iterdir()):
        with suppress(OSError), _locked(folder, wait=False):
            # Renamed first, so that nobody takes what is left after a kill for the whole.
            shutil.rmtree(folder.rename(parent / os.urandom(8).hex()), ignore_errors=True)
