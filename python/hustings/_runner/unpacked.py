"""The folders into which runners unpack bundles: one for each bundle, shared on a machine.

A runner holds a shared lock on its folder. Each runner that unpacks or exits removes the folders
that nobody holds, so those of killed runners go too.
"""

from __future__ import annotations

import atexit
import fcntl
import os
import shutil
import stat
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

from .._shipping.bundle import Bundle


def hold(name: str, bundle: Bundle) -> Path:
    """Return the folder with the files of a bundle. It stays as long as this process."""
    parent = _private_folder()
    folder = parent / name
    with _locked(parent, fcntl.LOCK_EX):
        # An unused folder is made anew, because tasks may have changed its files.
        _remove_unused(parent)
        if not folder.exists():
            fresh = Path(tempfile.mkdtemp(dir=parent))
            try:
                bundle.unpack(fresh)
            except BaseException:
                shutil.rmtree(fresh, ignore_errors=True)
                raise
            fresh.rename(folder)
        descriptor = os.open(folder, os.O_RDONLY)
        fcntl.flock(descriptor, fcntl.LOCK_SH)
    atexit.register(_release, parent, descriptor, os.getpid())
    return folder


def _private_folder() -> Path:
    # Machines may share their temporary folder, but not its locks.
    path = Path(tempfile.gettempdir(), f"hustings-code-{os.getuid()}-{os.uname().nodename}")
    path.mkdir(mode=0o700, exist_ok=True)
    status = path.lstat()
    if not stat.S_ISDIR(status.st_mode) or status.st_uid != os.getuid() or status.st_mode & 0o077:
        raise PermissionError(f"{path} is not this user's private folder; remove it, or set TMPDIR")
    return path


@contextmanager
def _locked(folder: Path, how: int) -> Iterator[None]:
    descriptor = os.open(folder, os.O_RDONLY)
    try:
        fcntl.flock(descriptor, how)
        yield
    finally:
        os.close(descriptor)


def _remove_unused(parent: Path) -> None:
    for folder in list(parent.iterdir()):
        with suppress(OSError), _locked(folder, fcntl.LOCK_EX | fcntl.LOCK_NB):
            # Renamed first, so that nobody takes what is left after a kill for the whole.
            shutil.rmtree(folder.rename(parent / os.urandom(8).hex()), ignore_errors=True)


def _release(parent: Path, descriptor: int, process: int) -> None:
    if os.getpid() == process:
        os.close(descriptor)
        with suppress(OSError), _locked(parent, fcntl.LOCK_EX):
            _remove_unused(parent)
