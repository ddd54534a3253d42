"""File URLs, locks, private temporary files, and the files behind mappings."""

from __future__ import annotations

import contextlib
import functools
import mmap
import os
import stat
import tempfile
import weakref
from collections.abc import Iterator
from pathlib import Path

from .. import _core
from . import IS_LINUX


def path_of_url(url: str) -> str:
    """Return the path of a ``file:///`` URL, also if its name is not in UTF-8."""
    from urllib.parse import unquote
    from urllib.request import url2pathname

    path = url.removeprefix("file://")
    return url2pathname(path) if os.name == "nt" else unquote(path, errors="surrogateescape")


def lock(descriptor: int, *, shared: bool = False, wait: bool = True) -> None:
    """Lock an open file or folder until it is closed. Without ``wait``, raises ``BlockingIOError``.

    Only runners, launchers and ``hustings node`` lock files in Python, and Windows has none.
    """
    import fcntl

    kind = fcntl.LOCK_SH if shared else fcntl.LOCK_EX
    fcntl.flock(descriptor, kind if wait else kind | fcntl.LOCK_NB)


@functools.cache
def _folder_with_locks() -> str:
    """Sites point ``TMPDIR`` to shared file systems, some of which have no locks."""
    for folder in (tempfile.gettempdir(), "/tmp", "/var/tmp", "/dev/shm"):
        with contextlib.suppress(OSError), tempfile.TemporaryFile(dir=folder) as probe:
            lock(probe.fileno())
            return folder
    return tempfile.gettempdir()


def is_readable_by_all(path: str) -> bool:
    """Whether ``path`` is a file whose mode lets every user read it."""
    return os.path.isfile(path) and bool(os.stat(path).st_mode & stat.S_IROTH)


def make_private(descriptor: int) -> None:
    """Give an open file mode 600, unless it is a pipe or a device, or the system has no modes."""
    mode = os.fstat(descriptor).st_mode
    if os.name == "posix" and stat.S_ISREG(mode) and stat.S_IMODE(mode) != 0o600:
        os.fchmod(descriptor, 0o600)


def private_folder(prefix: str) -> Path:
    """Return this user's temporary folder of that name. Raises ``PermissionError`` if others can
    use it."""
    # Machines may share their temporary folder, but not its locks.
    path = Path(_folder_with_locks(), f"{prefix}-{os.getuid()}-{os.uname().nodename}")
    path.mkdir(mode=0o700, parents=True, exist_ok=True)
    status = path.lstat()
    if not stat.S_ISDIR(status.st_mode) or status.st_uid != os.getuid() or status.st_mode & 0o077:
        raise PermissionError(f"{path} is not this user's private folder; remove it, or set TMPDIR")
    return path


@contextlib.contextmanager
def held_folder(prefix: str) -> Iterator[str]:
    """Yield a new temporary folder with a lock, for which ``systemd-tmpfiles`` leaves it alone."""
    with tempfile.TemporaryDirectory(prefix=prefix) as folder:
        descriptor = os.open(folder, os.O_RDONLY)
        try:
            with contextlib.suppress(OSError):  # its file system has no locks
                lock(descriptor, shared=True)
            yield folder
        finally:
            os.close(descriptor)


class TemporaryPath:
    """A file that other processes of this user can open by ``path``. It lasts as long as this
    object, and at most as long as this process."""

    def __init__(self, content: bytes) -> None:
        """Raises ``OSError``."""
        if IS_LINUX:
            # A bare descriptor, since a file object that is open at the exit gives a warning.
            with tempfile.TemporaryFile() as file:
                file.write(content)
                descriptor = os.dup(file.fileno())
            weakref.finalize(self, os.close, descriptor).atexit = False
            self.path = f"/proc/{os.getpid()}/fd/{descriptor}"
            return
        # The native module removes the files of processes that have ended.
        descriptor, self.path = tempfile.mkstemp("", f"{os.getpid()}.", _core.shared_folder())
        weakref.finalize(self, _remove, self.path, os.getpid()).atexit = False
        with open(descriptor, "wb") as named:
            named.write(content)


def _remove(path: str, owner: int) -> None:
    if os.getpid() == owner:
        with contextlib.suppress(OSError):
            os.remove(path)


def has_lost_its_name(mapping: mmap.mmap, address: int) -> bool:
    """Return True if the file of a mapping, which contains ``address``, was removed or replaced."""
    with contextlib.suppress(OSError):
        if not IS_LINUX:
            # A mapping keeps its file open. Another removed file of the same size counts too.
            return any(_is_removed(int(x), mapping.size()) for x in os.listdir("/dev/fd"))
        with open("/proc/self/maps", "rb") as maps:
            ranges = (x.split()[0].split(b"-") for x in maps if x.endswith(b"(deleted)\n"))
            return any(int(start, 16) <= address < int(end, 16) for start, end in ranges)
    return False


def _is_removed(descriptor: int, size: int) -> bool:
    with contextlib.suppress(OSError):
        status = os.fstat(descriptor)
        return stat.S_ISREG(status.st_mode) and (status.st_nlink, status.st_size) == (0, size)
    return False
