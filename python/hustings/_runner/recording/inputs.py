"""Collects the files and variables of one call, and tells its inputs from its outputs."""

from __future__ import annotations

import contextlib
import functools
import itertools
import json
import os
import time
from collections.abc import Sequence

from ..._inspect import names
from ..._inspect.modules import is_installed_path
from ..._platform import OS_FOLDERS
from ..._serialization.caching import record
from ..._serialization.caching.files import (
    MAX_DIGESTED_BYTES,
    MAX_REMEMBERED,
    Stamp,
    digest_of,
    is_settled,
    stamp_of,
)
from ..._serialization.caching.listings import files_of, fixed_part, suffixes_of
from ..._serialization.caching.record import File, Record
from .. import messages
from ..running import STARTED_NS
from . import keyed, watches
from .memos import MemoUse
from .named import paths_in_result

Observed = tuple[watches.Watches, watches.Observation]

MAX_FILES = 2_000
"""Files that one record has."""
MAX_OUTPUTS = 100
"""Written files that one record has with their versions."""
MAX_IN_FOLDER = 200
"""A named folder with more entries is not searched."""
MAX_DIGESTED_TOTAL = 64 << 20
"""Bytes that are read for the digests of one call. Further files count by size and time."""
MAX_DIGESTED_OBSERVED = 8
"""Of more observed files none is read: most may be those of other calls, which would observe these
reads in turn."""
_CODE = (".py", ".pyc", ".so", ".pyd")
_VERSIONING = "Pass a version of the data as an argument"
_last_opened: dict[str, File] = {}
"""The version that this process may still have in memory."""


class Inputs:
    """The files and variables of a task, a ``per_runner`` function or an initializer."""

    def __init__(
        self, first_environment: dict[str, str] | None, began_ns: int, folder: str
    ) -> None:
        self._first, self._began_ns, self._folder = first_environment, began_ns, folder
        self._files: dict[str, File] = {}
        self._inherited: dict[str, File] = {}
        self._of_children: set[str] = set()
        self._written: set[str] = set()
        self._logs: set[str] = set()
        """Written files that stand for no result: appended to, changed unseen, or of a child."""
        self._added: set[Inputs] = set()
        self.variables: dict[str, list[str]] = {}
        self.folders: Sequence[str] = ()
        """Native code may read any file in them."""
        self.sources: Sequence[str] = ()
        """The folders and patterns that the call names."""
        self.words: Sequence[str] = ()
        """The texts by which the call may choose among the files of its sources."""
        self._read: set[str] = set()
        """The absolute paths that were opened; only kept if the call has sources."""
        self.memos: Sequence[MemoUse] = ()
        self._absolute: Sequence[watches.Root] = ()
        """Folders that the call names by their absolute paths."""
        self._observed: Observed | None = None
        """Set while the observation goes on."""
        self.observes = self.is_closed = self._has_missed_opens = False
        self.is_doubtful = False
        """The call may have used another version of a file than its key has."""

    def _name_of(self, path: str) -> str:
        """A relative path stays relative, since the script may have a copy of the folder."""
        is_plain = os.path.isabs(path) or os.getcwd() == self._folder
        return os.path.normpath(path) if is_plain else os.path.abspath(path)

    def _path_of(self, name: str) -> str:
        return os.path.join(self._folder, name)

    def observe(self, folders: Sequence[tuple[str, bool]]) -> None:
        """Learn of the files that are opened below the working folder, and in these folders."""
        observed = None
        if (watching := watches.of_process()) is not None:
            self._absolute = [watches.root_of(*x) for x in folders if os.path.isabs(x[0])]
            roots = [watches.root_of(self._path_of(x), is_deep) for x, is_deep in folders]
            observed = watching, watching.begin(self._folder, roots)
        self.continue_observation(observed)

    def continue_observation(self, observed: Observed | None) -> None:
        """Take over an observation that began with the call; ``None`` if the system gives none."""
        self.observes, self._observed = True, observed

    def _observed_files(self) -> dict[str, File]:
        """End the observation. Return the files that nothing else tells of, without the outputs."""
        observed, self._observed = self._observed, None
        if observed is None or (observation := observed[0].seen_by(observed[1])) is None:
            return {}
        self._has_missed_opens = not observation.is_complete
        self._read.update(observation.paths if self.sources else ())
        names = *self._files, *self._inherited, *self._written
        known, found = {os.path.normpath(self._path_of(x)) for x in names}, {}
        for path, kinds in observation.paths.items():
            if path in known or "added" in kinds or not _is_data(path):
                continue
            if (stamp := stamp_of(path)) is None:
                continue
            slack_ns = stamp.tick_ns() if "written" in kinds else 0
            if not self._began_ns - slack_ns <= stamp.changed_ns <= time.time_ns():
                is_named = any(root.has(path) for root in self._absolute)
                name = path if is_named else path.removeprefix(observation.roots[0].prefix)
                found[name] = File(stamp, "", False, _seen_ns(path, stamp), True)
        return found

    def note_file(self, path: str, *, is_opened: bool) -> None:
        """Note the present version of a file, if it has data."""
        if path.endswith(_CODE) or len(self._files) > MAX_FILES or not (stamp := stamp_of(path)):
            return
        whole = self._path_of(name := self._name_of(path))
        if not _is_data(whole):
            return
        for memo in self.memos if is_opened else ():
            memo.note_open(name)
        if is_opened and self._began_ns <= stamp.changed_ns <= time.time_ns():
            self._written.add(name)  # by native code or by a program
        elif name not in self._files or is_opened > self._files[name].is_opened:
            self._files[name] = File(stamp, "", is_opened, _seen_ns(whole, stamp))

    def note_write(self, path: str, *, appends: bool = False) -> None:
        """Note a file that is no input."""
        if "__pycache__" not in path:
            self._written.add(name := self._name_of(path))
            self._logs.update([name] if appends else ())

    def note_variable(self, name: str, default: str | None) -> None:
        """Note the present value of an environment variable."""
        self.variables[name] = []  # so that the next line is not recorded
        values = [os.environ.get(name, default)]
        values += [] if self._first is None else [self._first.get(name)]
        self.variables[name] = sorted({record.variable_digest(name, x) for x in values})
        self.note_file(values[0] or "", is_opened=False)

    def add(self, other: Inputs) -> None:
        """The call uses a value that was made from these inputs."""
        if other not in self._added:
            self._added.add(other)
            self._inherited |= other._files
            self.variables |= other.variables

    def add_record(self, encoded: bytes) -> None:
        """The call uses the result of a cached child."""
        if not self.is_closed:
            found = Record.decode(encoded)
            self._inherited |= found.files if len(self._inherited) <= MAX_FILES else {}
            self._of_children.update(found.files)
            self._written.update(found.written)
            self._logs.update(found.written)
            self.variables |= found.variables

    def has_added(self, other: Inputs) -> bool:
        """Return True if the call already uses the value of these inputs."""
        return other in self._added

    def is_outdated(self, keyed_files: str) -> bool:
        """Return True if a file has changed that was opened, or that is in the key of a call. One
        that is only named may be a log, for which no model should be loaded again."""
        if keyed_files and keyed.changed_ns > self._began_ns:
            return True
        in_key = {self._path_of(name) for name in json.loads(keyed_files or "{}")}
        files = ((self._path_of(name), x) for name, x in self._files.copy().items())
        return any((x.is_opened or path in in_key) and _differs(path, x) for path, x in files)

    def doubt(self, warning: str) -> None:
        """Keep the result out of the cache."""
        self.is_doubtful = True
        names.here.warnings += (warning,)

    def _note_folder(self, folder: str) -> None:
        """Note all files of a small folder, unless the call has changed any of it."""
        found = [folder]
        for path in found:
            if not is_settled(Stamp.of(os.stat(path)), self._began_ns):
                return
            if os.path.isdir(path):
                with os.scandir(path) as listed:
                    visible = (x.path for x in listed if not x.name.startswith("."))
                    found += itertools.islice(visible, MAX_IN_FOLDER)
            if len(found) > MAX_IN_FOLDER:
                return
        read = [x for x in found if os.path.normpath(self._path_of(x)) in self._read]
        for path in read or found:
            self.note_file(path, is_opened=False)

    def close(self) -> None:
        """Stop recording, drop the outputs, and digest the rest."""
        self.is_closed, left, files = True, MAX_DIGESTED_TOTAL, {}
        observed = self._observed_files()
        for folder in self.folders:
            if not self._has_below(folder, [self._folder, *self._written]):
                with contextlib.suppress(OSError):
                    self._note_folder(folder)
        if observed and self.folders:
            noted = {os.path.normpath(self._path_of(x)) for x in self._files}
            observed = {k: x for k, x in observed.items() if self._path_of(k) not in noted}
        if not (observed or self._files or self._inherited or self.memos):
            return
        if len(_last_opened) > MAX_REMEMBERED:
            _last_opened.clear()
        for name, file in self._merged(observed).items():
            if name in self._written or self._has_changed_unseen(name, file):
                if name not in self._written:  # such as a database
                    self._logs.add(name)
                self._written.add(name)
                _last_opened.pop(self._path_of(name), None)
                for other in self._added:
                    other._files.pop(name, None)
                continue
            path, size = self._path_of(name), file.stamp.size
            is_wanted = name not in observed or len(observed) <= MAX_DIGESTED_OBSERVED
            if is_wanted and not file.digest and size <= min(left, MAX_DIGESTED_BYTES):
                file, left = file._replace(digest=digest_of(path, file.stamp)), left - size
            if file.is_opened:
                _last_opened[path] = file
            files[name] = file
        self._files = files
        for memo in self.memos:
            memo.end(files)

    def _merged(self, observed: dict[str, File]) -> dict[str, File]:
        """Return all files. The observed ones replace none, and are the first to be left out."""
        files = self._files | {k: x for k, x in self._inherited.items() if not x.is_observed}
        if len(files) < len(self._files) + len(self._inherited):
            files |= {k: x for k, x in self._inherited.items() if k not in files}
        return files | observed

    def _inherit_from_memos(self, function: str, keyed_files: str) -> None:
        paths = {os.path.normpath(self._path_of(x)): x for x in json.loads(keyed_files or "{}")}
        for memo in self.memos:
            files, unrecorded_ns = memo.taken([*paths, *paths.values()])
            self._inherited |= files
            for path, name in paths.items() if unrecorded_ns else ():
                now, own = stamp_of(path), self._files.get(name) or self._files.get(path)
                was_opened = path in _last_opened or (own is not None and own.is_opened)
                if now and not was_opened and STARTED_NS < now.changed_ns < unrecorded_ns:
                    self.doubt(
                        f"{function} uses a value of functools.cache that may be older than "
                        f"{name}. Call restart_runners(), or use @hs.per_runner instead"
                    )
                    return

    def _has_below(self, folder: str, paths: list[str]) -> bool:
        above = os.path.join(os.path.normpath(self._path_of(folder)), "")
        return any((self._path_of(x) + os.sep).startswith(above) for x in paths)

    def _has_changed_unseen(self, name: str, file: File) -> bool:
        if file.is_opened:
            return False
        now = stamp_of(path := self._path_of(name))
        if (log := stamp_of(f"{path}-wal")) and log.size:  # SQLite changes the file itself later
            return True
        if name in self._files:
            return now != self._files[name].stamp
        return now != file.stamp and (now is None or not is_settled(now, self._began_ns))

    def _read_whole(self, in_key: list[str]) -> list[str]:
        """Return the sources of which the call has read all files, without naming one of them."""
        opened = (self._path_of(k) for k, x in self._files.items() if x.is_opened)
        read = self._read.union(map(os.path.normpath, opened))
        keyed, suffixes = {os.path.normpath(self._path_of(x)) for x in in_key}, suffixes_of(read)

        def is_whole(source: str) -> bool:
            start, is_whole = len(fixed_part(os.path.normpath(source))), False
            for path in files_of(source):
                if path.endswith(suffixes):
                    stem = os.path.splitext(path)[0][start:]
                    is_named = path in keyed or any(x and x in stem for x in self.words)
                    if is_named or path not in read:
                        return False
                    is_whole = True
            return is_whole

        unwritten = (x for x in self.sources if read and not self._has_below(x, [*self._written]))
        return [x for x in unwritten if is_whole(self._path_of(x))]

    def _outputs(self, value: object) -> list[tuple[str, File]]:
        """Return the written files that a result stands for. A later call may write them again."""
        if value is None:
            paths = sorted(self._written - self._logs)
        elif paths := paths_in_result(value):
            paths = [x for top in paths if top not in self._files for x in self._written_at(top)]
        found, left = [], MAX_DIGESTED_TOTAL
        for path in paths[:MAX_OUTPUTS]:
            if (stamp := stamp_of(path)) and not is_settled(stamp, self._began_ns):
                left -= stamp.size
                digest = digest_of(path, stamp) if left > 0 else ""
                found.append((self._name_of(path), File(stamp, digest, False, time.time_ns())))
        return found

    def _written_at(self, path: str) -> list[str]:
        """Of a folder only known outputs count, since other calls may write there meanwhile."""
        if not os.path.isdir(path):
            return [path]
        above = os.path.join(os.path.normpath(self._path_of(path)), "")
        return sorted(x for x in self._written - self._logs if self._path_of(x).startswith(above))

    def finish(self, function: str, keyed_files: str, value: object) -> bytes:
        """Return the record of a cached call that has returned this value."""
        in_key = list(json.loads(keyed_files)) if keyed_files else []
        if self.memos:
            self._inherit_from_memos(function, keyed_files)
        # A task that is seen to pick its files from a folder does not depend on the others.
        if self.folders:
            seen = [*self._files, *(k for k, x in self._inherited.items() if not x.is_observed)]
            self.folders = [x for x in self.folders if not self._has_below(x, seen + in_key)]
        for name, file in self._files.copy().items():
            if file.is_opened:
                keyed.forget(name)
        self.close()
        returned = self._outputs(value)
        if self._files or self._written or returned or self.variables or self._has_missed_opens:
            return self._encode(function, in_key, returned, has_keyed_files=bool(keyed_files))
        return record.without_inputs(function)

    def _encode(
        self,
        function: str,
        in_key: list[str],
        returned: list[tuple[str, File]],
        *,
        has_keyed_files: bool,
    ) -> bytes:
        """Return the record, with as many files as fit."""
        script, count = record.top_statements(), MAX_FILES
        self._warn_of_loaded(function, has_keyed_files=has_keyed_files)
        folder = self._folder if self._files else ""
        listed = self._read_whole(in_key) if self.sources else []
        # Observed files may be those of other programs, so they displace none and yield first.
        own = [x for x in self._files.items() if not x[1].is_observed]
        observed, spare = [x for x in self._files.items() if x[1].is_observed], MAX_FILES
        while True:
            files = dict(own[:count] + observed[:spare])
            written = sorted(self._written)[: count // 20]
            made = Record(function, files, written, self.variables, *script, in_key, folder)
            whole = listed if len(files) == len(self._files) else []
            encoded = made._replace(listed=whole, returned=returned).encode()
            if len(encoded) <= record.MAX_BYTES or not count:
                break
            count, spare = (count, spare // 2) if observed[:spare] else (count // 2, 0)
        if (len(files) < len(self._files) or self._has_missed_opens) and not has_keyed_files:
            self._warn_of_count(function, count)
        is_empty = not (files or written or returned or self.variables or script[0])
        return b"" if is_empty or len(encoded) > record.MAX_BYTES else encoded

    def _warn_of_count(self, function: str, count: int) -> None:
        what = f"too many files were opened on its machine while {function} ran"
        if sum(not x.is_observed for x in self._files.values()) > count:
            what = f"{function} reads more than {count} files"
        remedy = "Give their folder in depends_on=" if _script_has_files() else _VERSIONING
        names.here.warnings += (
            f"{what}, so a later hit cannot warn of changes to all of them. {remedy}",
        )

    def _warn_of_loaded(self, function: str, *, has_keyed_files: bool) -> None:
        """A global, an initializer or a native library may have kept an earlier version."""
        has_named_observed = False  # they may be many, and of other calls
        for name, file in self._files.items():
            if file.is_observed and (has_named_observed or name not in self._inherited):
                continue
            path = self._path_of(name)
            loaded = file if file.is_opened or name in self._inherited else _last_opened.get(path)
            if loaded is not None and _differs(path, loaded):
                self.is_doubtful |= has_keyed_files and loaded.is_opened
                if name in self._of_children:  # the hit of that child has warned
                    continue
                has_named_observed |= file.is_observed
                names.here.warnings += (
                    f"{name} has changed since a runner of {function} found it, so the result may "
                    "be of the old file. Call restart_runners(), or load it in a function with "
                    f"@hs.per_runner{' and give it in depends_on=' if _script_has_files() else ''}",
                )


def working_folder() -> str:
    """Return the root if the working folder was removed."""
    try:
        return os.getcwd()
    except OSError:
        return os.sep


def _script_has_files() -> bool:
    """Return True if ``depends_on`` is known to find the files of this process."""
    return keyed.is_local() or not messages.is_runner()


def _is_data(path: str) -> bool:
    is_code = path.endswith(_CODE) or "__pycache__" in path
    return not (is_code or path.startswith(OS_FOLDERS) or is_installed_path(path))


def _seen_ns(path: str, stamp: Stamp) -> int:
    return _seen(path, stamp) if is_settled(stamp, now := time.time_ns()) else now


def _differs(path: str, file: File) -> bool:
    now = stamp_of(path)
    return now is not None and file.differs_from(path, now)


@functools.lru_cache(maxsize=MAX_REMEMBERED)
def _seen(_path: str, _stamp: Stamp) -> int:
    return time.time_ns()
