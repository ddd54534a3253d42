"""The folders into which runners unpack bundles: one for each bundle, shared on a machine.

A runner holds a shared lock on its folder. Each runner that unpacks or exits removes the folders
that nobody holds, so those of killed runners go too. On a launched node, and with data files, the
folder has only a link to the files. Those are in the run folder or in the state folder, where all
stays that tasks have written.

Some cleaners of the temporary folder ignore locks. The folder has a marker that is as old as its
oldest file, and without that the files are written again.
"""

from __future__ import annotations

import atexit
import json
import os
import shutil
import zlib
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

from .._base import relay, written_files
from .._platform.files import lock, private_folder
from .._serialization.shipping.bundle import Bundle

_PREFIX = "hustings-code"
_KEPT = "kept"
_MARKER = "complete"
_EARLIER_S = 2
"""Unpacked files are dated back, so that a change in the same second shows."""


class UnpackedCopy:
    """The folder with the files of a bundle. It stays as long as this process."""

    def __init__(self, name: str, bundle: Bundle) -> None:
        self._bundle, self._folder = bundle, private_folder(_PREFIX) / name
        self.root = self._folder / "tree"
        self._busy: int | None = None
        self._kept: Path | None = None
        self._is_launched = False
        if bundle.origin is not None and (run := os.environ.get(relay.RUN_FOLDER)):
            self._keep(Path(run, "files"), name, bundle.origin.root, bundle.origin.folder)
            self._is_launched = True
        elif bundle.manifest.folder is not None:
            self._keep(_find_lasting_folder(), name, "/", f"/{bundle.manifest.folder}")
        self._held: int | None = None
        self._marker = str(self._folder / _MARKER)
        self._marked_ns: int | None = None
        """When the marker was made that this process has seen last."""
        atexit.register(self._release, os.getpid())

    def _keep(self, copies: Path, name: str, root: str, script_folder: str) -> None:
        """Put the files below ``copies``. ``root`` is their place in the tree."""
        self._folder = self._folder.with_name(f"{name}-{zlib.crc32(os.fsencode(copies.parent))}")
        self._kept, self._origin = copies / name[:16], (root, script_folder)
        # With all folders above them, so that no path from a module's `__file__` leads outside.
        self.root = self._kept / "tree" / root.lstrip("/")

    def prepare(self, client: int | None) -> None:
        """Before a client's first task on this machine, write the files that are missing or that
        tasks of other clients have changed. ``None``: for a task that another has submitted, which
        finds the files as that one has left them."""
        done = self._folder / f"client-{client}"
        if self._is_held() and done.exists() and not self.has_lost_files():
            return
        with _locked(private_folder(_PREFIX)):
            if not self._is_held():
                _remove_unused(self._folder.parent)
                self._folder.mkdir(exist_ok=True)
                removed, self._held = self._held, os.open(self._folder, os.O_RDONLY)
                lock(self._held, shared=True)
                if removed is not None:
                    os.close(removed)
            lacks_marker = self._kept is None and not os.path.exists(self._marker)
            if lacks_marker or not done.exists():
                with (self._folder / "began").open("ab") as file:
                    began = int(os.fstat(file.fileno()).st_mtime)
                if self._kept is None or self._prepare_kept(self._kept, began - _EARLIER_S):
                    self._bundle.unpack(self.root, began - _EARLIER_S)
                done.touch()
                (self._folder / f"client-{None}").touch()
                if lacks_marker:
                    Path(self._marker).touch()
                    os.utime(self._marker, (began - _EARLIER_S,) * 2)
            with suppress(FileNotFoundError):
                self._marked_ns = os.stat(self._marker).st_ctime_ns

    def has_lost_files(self) -> bool:
        """Return True if a cleaner was here since :meth:`prepare`."""
        try:
            return self._kept is None and os.stat(self._marker).st_ctime_ns != self._marked_ns
        except FileNotFoundError:
            return True

    def begin_attempt(self) -> None:
        """Until :meth:`end_attempt`, no other client restores the files of a launched node."""
        if self._is_launched and self._busy is None:
            with suppress(FileNotFoundError):  # a cleaner has removed the folder
                self._busy = os.open(self._folder / "began", os.O_RDONLY)
                lock(self._busy, shared=True)

    def end_attempt(self) -> None:
        """See :meth:`begin_attempt`."""
        if self._busy is not None:
            os.close(self._busy)
            self._busy = None

    def _is_busy(self) -> bool:
        with suppress(BlockingIOError), (self._folder / "began").open("ab") as file:
            lock(file.fileno(), wait=False)
            return False
        return True

    def _prepare_kept(self, kept: Path, time: int) -> bool:
        """Return False if the files must stay as they are."""
        (root, folder), changed = self._origin, written_files.changed_in(kept)
        if self._is_launched and not self._tell_scripts(kept, changed):
            return False
        kept.mkdir(parents=True, exist_ok=True)
        with suppress(FileExistsError):
            (self._folder / _KEPT).symlink_to(kept)
        written_files.set_aside(kept, changed)
        sizes = {os.path.join(root, x): size for x, size in self._bundle.sizes().items()}
        fresh = kept / "shipped.new"
        fresh.write_text(json.dumps({"folder": folder, "time": time, "sizes": sizes}))
        fresh.replace(kept / written_files.SHIPPED)
        return True

    def _tell_scripts(self, kept: Path, changed: list[str]) -> bool:
        """Say what becomes of the files of earlier tasks. Return False if tasks still use them."""
        run, folder = kept.parents[1], self._origin[1]
        if not kept.exists() and (earlier := _written_earlier(run, folder)):
            text = (
                "tasks have a new copy of your changed project, without files of earlier tasks, "
                f"such as {earlier}. If they need those, fetch them and give them in files="
            )
            relay.append(run, "notices", [(text, "new copy")])
        if changed:
            what = f"shipped files such as {os.path.relpath(changed[0], folder)}"
            if self._is_busy():
                text = f"tasks of two scripts share {what}, which those of the first have changed"
                relay.append(run, "warnings", [[text]])
                return False
            text = f"earlier tasks had changed {what}. They are restored; a fetch gets the changes"
            relay.append(run, "notices", [(text, "restored")])
        return True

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


def _find_lasting_folder() -> Path:
    """Return the folder for the copies with data files, on a node that no launcher has started."""
    from .._launch.records import state_dir  # not at the top, so that runners start quickly

    # Only runners that share their locks may share a copy.
    locks = zlib.crc32(os.fsencode(private_folder(_PREFIX)))
    with suppress(OSError, RuntimeError):  # a service may have no home folder
        folder = state_dir().absolute() / "files" / f"{os.uname().nodename}-{locks:08x}"
        folder.mkdir(mode=0o700, parents=True, exist_ok=True)
        if os.access(folder, os.W_OK):
            return folder
    return private_folder("hustings-files")


def _written_earlier(run: Path, script_folder: str) -> str:
    """Return the name of a file that tasks have written in another copy of this project."""
    for copy in run.glob("files/*"):
        if written_files.load(copy / written_files.SHIPPED).get("folder") == script_folder:
            for _, name in written_files.written_in(copy):
                return name
    return ""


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
            unused = folder.rename(parent / os.urandom(8).hex())
            with suppress(OSError):
                written_files.prune((unused / _KEPT).readlink())
            shutil.rmtree(unused, ignore_errors=True)
