"""Tells which files were opened while a cached call ran, also by native code and by programs.

The system does not say which process has opened a file. So these files only ever cause warnings.
The watches last as long as the process, and a call reads the queue once at each of its ends.
"""

from __future__ import annotations

import contextlib
import functools
import itertools
import os
import threading
import weakref
from collections.abc import Iterator, Sequence
from typing import NamedTuple

from ... import _core
from ..._inspect.modules import is_installed_path
from ..._platform import OS_FOLDERS
from ..._platform.processes import after_fork

MAX_WATCHES = 1_000
"""Of one process. All programs of a user share one limit of the system."""
MAX_PER_ROOT = 400
"""Folders and links below one root; the nearest come first."""
MAX_WITH_ADDED = 500
"""With more watches, new folders get none. So outputs leave room for the folders of arguments."""
MAX_LISTED = 2_000
"""Entries of a folder among which further folders and links are looked for."""
MAX_OPENED = 10_000
"""Paths that are kept for one call."""
_WITHOUT_DATA = *OS_FOLDERS, "/dev/"
_NODE_DATA = "raft.redb"
"""Marks the data directory of a node."""
_forks = 0
"""Tells a forked child from its parent, without a system call."""


class Root(NamedTuple):
    """A folder whose files count for a call."""

    prefix: str
    """Its absolute path, with a separator at the end."""
    is_deep: bool

    def has(self, path: str) -> bool:
        """Return True if this file or folder is in it."""
        return path.startswith(self.prefix) and (
            self.is_deep or path.find(os.sep, len(self.prefix)) < 0
        )


class Observation:
    """The file events below some roots since a call began."""

    def __init__(self, roots: list[Root], count: int) -> None:
        self.roots, self.count = roots, count
        """``count``: the events of the process before it began."""
        self.paths: dict[str, set[str]] = {}
        """The kinds of each path's events; see ``FileEvents.take``."""
        self.is_complete = True

    def note(self, path: str, kind: str) -> None:
        """Note an event, if it is below a root."""
        if path in self.paths:
            self.paths[path].add(kind)
        elif any(root.has(path) for root in self.roots):
            if len(self.paths) < MAX_OPENED:
                self.paths[path] = {kind}
            else:
                self.is_complete = False

    def copy(self) -> Observation:
        """Return the events so far."""
        made = Observation(self.roots, self.count)
        made.paths = {path: kinds.copy() for path, kinds in self.paths.items()}
        made.is_complete = self.is_complete
        return made


class Watches:
    """The watches of this process, which its concurrent calls share."""

    def __init__(self) -> None:
        """Raises ``OSError`` if the system gives none."""
        self._events, self._lock, self._forks = _core.FileEvents(), threading.RLock(), _forks
        self._paths: dict[int, set[str]] = {}
        """Links lead to one watch by several paths."""
        self._watch_of: dict[str, int] = {}
        self._walked: dict[Root, int] = {}
        """With the watch of each root. The tree is walked again if its path leads to another."""
        self._open: set[weakref.ref[Observation]] = set()
        """An observation lasts as long as a call has it."""
        self._shared: tuple[str, Observation] | None = None
        """A working folder and its observation. Calls that begin before the next event get the same
        events, so they need none of their own."""

    def begin(self, folder: str, others: Sequence[Root] = ()) -> Observation:
        """Observe the working folder and these roots from now on."""
        if not others and (shared := self._shared) is not None:  # noqa: SIM102
            if shared[0] == folder and shared[1].count == self._events.count():
                return shared[1]
        with self._lock:
            self._shared = None
            roots = [root_of(folder, True), *others]
            observation = Observation(roots, self._note_new())
            self._open.add(weakref.ref(observation, self._open.discard))
            for root in roots:
                if root not in self._walked or (root is not roots[0] and self._has_moved(root)):
                    self._make_room()
                    self._walked[root] = self._walk(
                        root.prefix, MAX_PER_ROOT if root.is_deep else 1
                    )
            self._shared = None if others else (folder, observation)
            return observation

    def seen_by(self, observation: Observation) -> Observation | None:
        """Return a copy with all events until now; ``None`` if there were none."""
        if self._forks != _forks:  # a fork must not take the events of its parent
            return observation.copy()
        if observation.count == self._events.count():
            return None
        with self._lock:
            self._note_new()
            return observation.copy() if observation.paths or not observation.is_complete else None

    def _note_new(self) -> int:
        """Return the number of all events until now."""
        events, count = self._events.take()
        if events:
            self._note(events)
        return count

    def _observations(self) -> list[Observation]:
        return [found for x in self._open.copy() if (found := x()) is not None]

    def _note(self, events: list[tuple[int, str, str]]) -> None:
        observations, added = self._observations(), set()
        for watch, kind, name in events:
            if kind == "overflow":
                self._walked.clear()
                for observation in observations:
                    observation.is_complete = False
            elif kind == "gone":
                self._drop(watch)
            for watched in self._paths.get(watch, ()):
                path = os.path.join(watched, name) if name else watched
                if kind == "added":
                    added.add(path)
                for observation in observations:
                    observation.note(path, kind)
        for path in added:
            room = MAX_WITH_ADDED - len(self._watch_of) + (path in self._watch_of)
            is_wanted = room > 0 and (os.path.isdir(path) or os.path.islink(path))
            if is_wanted and _is_visible(path) and any(x.has(path + os.sep) for x in self._walked):
                self._walk(path, min(room, MAX_PER_ROOT))

    def _has_moved(self, root: Root) -> bool:
        return self._watch(root.prefix) != self._walked[root]

    def _walk(self, top: str, count: int) -> int:
        """Watch so many paths of a tree, and return the watch of its top."""
        waiting, seen = [top], set()
        for path in waiting:
            if (watch := self._watch(path)) and watch not in seen and len(waiting) < count:
                seen.add(watch)
                waiting += itertools.islice(_below(path), count - len(waiting))
        return self._watch(top)

    def _watch(self, path: str) -> int:
        """Return 0 if the path cannot be watched."""
        if path.startswith(_WITHOUT_DATA):
            return 0
        path = os.path.normpath(path)
        if path not in self._watch_of and len(self._watch_of) >= MAX_WATCHES:
            return 0
        try:
            watch = self._events.watch(path)
        except (OSError, ValueError):
            watch = 0
        if self._watch_of.get(path, watch) != watch:
            self._forget(path)
        if watch:
            self._watch_of[path] = watch
            self._paths.setdefault(watch, set()).add(path)
        return watch

    def _forget(self, path: str) -> None:
        paths = self._paths[watch := self._watch_of.pop(path)]
        paths.remove(path)
        if not paths:
            del self._paths[watch]
            self._events.unwatch(watch)

    def _drop(self, watch: int) -> None:
        for path in list(self._paths.get(watch, ())):
            self._forget(path)
        if watch in self._walked.values():
            self._walked = {root: x for root, x in self._walked.items() if x != watch}

    def _make_room(self) -> None:
        """Give up the roots of earlier calls, if a further tree might not fit."""
        if max(len(self._watch_of), len(self._walked)) > MAX_WATCHES - MAX_PER_ROOT:
            used = {root for x in self._observations() for root in x.roots}
            self._walked = {root: x for root, x in self._walked.items() if root in used}
            trees = tuple(x.prefix for x in used if x.is_deep)
            for path in list(self._watch_of):
                prefix = os.path.join(path, "")
                if not prefix.startswith(trees) and Root(prefix, False) not in used:
                    self._forget(path)


def _below(folder: str) -> Iterator[str]:
    """Yield folders and links. The events of a linked file come from the folder of its target."""
    with contextlib.suppress(OSError), os.scandir(folder) as listed:
        for entry in itertools.islice(listed, MAX_LISTED):
            if (entry.is_symlink() or entry.is_dir()) and _is_visible(entry.path):
                yield entry.path


def _is_visible(path: str) -> bool:
    name, prefix = os.path.basename(path), os.path.join(path, "")
    if name.startswith(".") or name == "__pycache__" or prefix.startswith(_WITHOUT_DATA):
        return False
    return not (is_installed_path(prefix) or os.path.exists(prefix + _NODE_DATA))


@functools.cache
def of_process() -> Watches | None:
    """Return ``None`` on other systems than Linux, and if the user's limit is reached."""
    try:
        return Watches()
    except OSError:
        return None


def _after_fork() -> None:
    global _forks
    _forks += 1
    of_process.cache_clear()


after_fork(_after_fork)


@functools.lru_cache(maxsize=MAX_WATCHES)
def root_of(folder: str, is_deep: bool) -> Root:
    """Return the root for an absolute path."""
    return Root(os.path.join(os.path.normpath(folder), ""), is_deep)
