"""The folders into which runners unpack bundles: one for each bundle, shared on a machine.

A runner holds a shared lock on its folder. Each runner that unpacks or exits removes the folders
that nobody holds, so those of killed runners go too. On a launched node the folder has only a link
to the files, which are in the run folder; there all stays that tasks have written.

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
        if bundle.origin is not None and (run := os.environ.get(relay.RUN_FOLDER)):
            self._folder = self._folder.with_name(f"{name}-{zlib.crc32(os.fsencode(run))}")
            self._kept = Path(run, "files", name[:16])
            # With all folders above them, so that no path from a module's `__file__` leads outside.
            self.root = self._kept / "tree" / bundle.origin.root.lstrip("/")
        self._held: int | None = None
        self._marker = str(self._folder / _MARKER)
        self._marked_ns: int | None = None
        """When the marker was made that this process has seen last."""
        atexit.register(self._release, os.getpid())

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
        if self._kept is not None and self._busy is None:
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
        origin = self._bundle.origin
        assert origin is not None
        run = kept.parents[1]
        if not kept.exists() and (earlier := _written_earlier(run, origin.folder)):
            text = (
                "tasks have a new copy of your changed project, without files of earlier tasks, "
                f"such as {earlier}. If they need those, fetch them and give them in files="
            )
            relay.append(run, "notices", [(text, "new copy")])
        kept.mkdir(parents=True, exist_ok=True)
        with suppress(FileExistsError):
            (self._folder / _KEPT).symlink_to(kept)
        if changed := written_files.changed_in(kept):
            what = f"shipped files such as {os.path.relpath(changed[0], origin.folder)}"
            if self._is_busy():
                text = f"tasks of two scripts share {what}, which those of the first have changed"
                relay.append(run, "warnings", [[text]])
                return False
            written_files.set_aside(kept, changed)
            text = f"earlier tasks had changed {what}. They are restored; a fetch gets the changes"
            relay.append(run, "notices", [(text, "restored")])
        sizes = {os.path.join(origin.root, x): size for x, size in self._bundle.sizes().items()}
        fresh = kept / "shipped.new"
        fresh.write_text(json.dumps({"folder": origin.folder, "time": time, "sizes": sizes}))
        fresh.replace(kept / written_files.SHIPPED)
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
