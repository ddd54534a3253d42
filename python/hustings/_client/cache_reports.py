"""Tells a script why cached calls are computed again, and which of its hits may be stale."""

from __future__ import annotations

import functools
import itertools
import os
import threading
import weakref
from collections import defaultdict
from collections.abc import Callable, Collection, Hashable, Iterator
from contextlib import suppress

from .. import _core
from .._base.warning import say, warn
from .._serialization.caching import record
from .._serialization.caching.files import (
    CLOCK_TICK_NS,
    MAX_REMEMBERED,
    Stamp,
    is_settled,
    stamp_of,
)
from .._serialization.caching.listings import files_of, fixed_part, suffixes_of
from .._serialization.caching.parts import CODE, GLOBAL, HELD, VERSION, Description, Parts, changed
from .._serialization.caching.record import File, Record
from .._serialization.capture.script import reloads
from ..errors import HustingsError

MAX_NOTICES = 5
"""Of each kind for one function, in a script or in a cell of a notebook."""
MAX_LOOKUPS, _LOOKUP_S = 16, 5.0
"""Changed files for which the cluster is asked whether another call has written them."""
_NAMED = 3
_KEYING = "Put files into the key with depends_on=, or call"
_OBSERVED = "A call, or another program at the same time, had opened that. " + _KEYING
_RENAMING = "Give the output of each call a name of its own, and call"
_Change = tuple[str, Hashable, str]
"""A remedy, the cause, and its text."""
_PINNING = 'With cache="v1" instead of True, only a new text computes again'


class CacheReports:
    """The reports of one client. Each cause is named once."""

    def __init__(
        self, client: _core.Client, folder: Callable[[], str], own_variables: Collection[str] | None
    ) -> None:
        """``own_variables``: those that runners do not take from this process; ``None`` unless the
        cluster is local."""
        self._client, self._folder, self._own_variables = client, folder, own_variables
        self._lock = threading.RLock()
        self._said: dict[Hashable, list[Collection[Hashable]]] = defaultdict(list)
        self._submitted: set[tuple[str, str, str]] = set()
        self._excused: set[tuple[str, str, bool]] = set()
        """A function, a file that it writes or has in its keys, and ``File.is_opened``."""
        self._keyed: set[tuple[str, str]] = set()
        """A function, and a file in the key of one of its stored results."""
        self._digests: dict[tuple[str, Stamp], str] = {}
        """Of the versions in all records, since an observed file may lack its own."""
        self._looked_up: set[tuple[str, str, Stamp]] = set()
        report = weakref.WeakMethod(self.report)
        client.watch_cache(lambda: (report() or bool)())

    def note_call(self, described: Description, keyed: Collection[str]) -> None:
        """Note the parts of a call that this process makes, and its files of ``depends_on``."""
        for known in (self._submitted, self._excused, self._keyed, self._digests):
            if len(known) > MAX_REMEMBERED:
                known.clear()
        self._submitted.update((described.function, *x) for x in described.parts.items())
        self._excused.update((described.function, path, False) for path in keyed)

    def report(self) -> None:
        """Say what the cluster has told since the last call."""
        with self._lock:
            misses, hits = self._client.take_cache_notes()
            lines = [Description.decode(x) for text in misses for x in text.splitlines()]
            self._report_misses(list(zip(lines[::2], lines[1::2], strict=True)))
            self._report_hits(list(map(Record.decode, hits)))

    def report_outdated_key(self, function: str, keyed: Parts, now: Parts) -> None:
        """Warn of a hit whose files of ``depends_on`` have changed since its submission."""
        names = {name for name, _ in keyed.items() ^ now.items()}
        with self._lock:
            text = self._news(("key", function), {(x, now.get(x)): x for x in names})
        if text:
            warn(
                f"a cached result of `{_short(function)}` may be stale: {text} changed while the "
                "call waited for other tasks, and depends_on= reads files at the submit. Wait for "
                "the task that writes them before you submit"
            )

    def _report_misses(self, pairs: list[tuple[Description, Description]]) -> None:
        found: dict[tuple[str, str], dict[Hashable, str]] = defaultdict(dict)
        for former, present in pairs:
            causes, advice = self._causes(former, present)
            found[present.function, advice] |= {x: x for x in causes}
        for (function, advice), named in found.items():
            if text := self._news(("miss", function), named):
                say(f"computing `{_short(function)}` again: {text}{advice}")

    def _causes(self, former: Description, present: Description) -> tuple[list[str], str]:
        parts = changed(former.parts, present.parts)
        own = [x for x in parts if (present.function, x, former.parts[x]) in self._submitted]
        if HELD in own or (CODE in own and "<" in present.function):
            return [], ""  # another callable of the same name
        is_unedited = former.script == present.script != "" and former.process != present.process
        if present.arguments:
            is_same = is_unedited and (former.parts, former.files) == (present.parts, present.files)
            names = changed(former.arguments, present.arguments) if is_same else []
            return [f"{x} of its first call differs from the last run" for x in names], ""
        if VERSION in parts:
            return [f"{VERSION} changed"], ""
        causes = [f"{x} changed" for x in parts]
        causes += [f"{x} is new" for x in present.parts if x not in former.parts and _is_module(x)]
        causes += [f"{x} is gone" for x in former.parts if x not in present.parts and _is_module(x)]
        advice = f". {_PINNING}" if causes and HELD not in parts else ""
        if is_unedited and parts and not own and all(x.startswith((GLOBAL, HELD)) for x in causes):
            advice = (
                ", although no code was edited. If a value differs in each process, make it inside "
                f"of the task or in a function with @hs.per_runner{advice}"
            )
        files = [f"{x} changed" for x in changed(former.files, present.files)]
        files += [f"{x} is new in depends_on" for x in present.files if x not in former.files]
        files += [f"{x} has left depends_on" for x in former.files if x not in present.files]
        return files + causes, advice

    def _report_hits(self, records: list[Record]) -> None:
        found: dict[tuple[str, str], dict[Hashable, str]] = defaultdict(dict)
        self._learn_from(records)
        unchecked: dict[str, dict[Hashable, str]] = defaultdict(dict)
        present = functools.cache(stamp_of)
        files = {(x.function, x.folder, *f) for x in records for f in x.files.items()}
        for function, folder, name, file in files:
            if self._is_excused(function, path := self._path_of(name), file):
                continue
            if (now := present(path)) is None:
                if self._own_variables is not None:
                    continue  # the script sees all files, so this one was temporary
                # The task may have run in a copy of the script's folder.
                path = self._path_of(name.removeprefix(folder and os.path.join(folder, "")))
                if (now := present(path)) is None:
                    unchecked[function][name] = name
                    continue
            compared = name, path, file, now
            if self._has_changed(*compared):
                self._look_up(function, path, now)
                if file.is_observed and not self._is_excused(function, path, file):
                    self._look_up(function, path, file.stamp)
                if not self._is_excused(function, path, file) and self._has_changed(*compared):
                    found[function, _OBSERVED if file.is_observed else _KEYING][path, now] = name
        listing = functools.cache(lambda source: list(files_of(source)))
        for one in records:
            changes = self._changed_listings(one, listing), self._changed_outputs(one)
            for remedy, cause, text in itertools.chain(*changes, self._other_changes(one)):
                found[one.function, remedy][cause] = text
        for function, named in unchecked.items():
            if text := self._news(("unchecked", function), named):
                warn(
                    f"cached results of `{_short(function)}` may be stale: this script cannot see "
                    f"whether {text} changed on the nodes. Pass a version of the data as an "
                    f"argument, or after a change call clear_cache({_short(function)!r})"
                )
        for (function, remedy), named in sorted(found.items(), key=lambda x: x[0][1] == _OBSERVED):
            if remedy == _OBSERVED:
                # These may be false, so they must not use up the warnings of the others.
                text = self._news(("observed", function), named, ("hit", function))
            else:
                text = self._news(("hit", function), named)
            if text:
                warn(
                    f"cached results of `{_short(function)}` may be stale: {text} changed since "
                    f"they were computed. {remedy} clear_cache({_short(function)!r})"
                )

    def _learn_from(self, records: list[Record]) -> None:
        for one in records:
            paths = map(self._path_of, one.written)
            self._excused.update((one.function, x, way) for x in paths for way in (False, True))
            self._keyed.update((one.function, self._path_of(x)) for x in one.keyed)
            self._digests.update(((k, x.stamp), x.digest) for k, x in one.files.items() if x.digest)

    def _is_excused(self, function: str, path: str, file: File) -> bool:
        is_of_other_call = file.is_observed and (function, path) in self._keyed
        return is_of_other_call or (function, path, file.is_opened) in self._excused

    def _look_up(self, function: str, path: str, stamp: Stamp) -> None:
        """Ask for the calls that have ended after this version was made. One may have written it,
        such as a log of errors, or may have it in its key."""
        if len(self._looked_up) < MAX_LOOKUPS and (function, path, stamp) not in self._looked_up:
            self._looked_up.add((function, path, stamp))
            since_ms = max(1, (stamp.changed_ns - CLOCK_TICK_NS) // 1_000_000)
            with suppress(HustingsError):  # then the script is warned
                found = self._client.records_since(function, since_ms, _LOOKUP_S)
                self._learn_from(list(map(Record.decode, set(found))))

    def _path_of(self, name: str) -> str:
        return os.path.normpath(os.path.join(self._folder(), name))

    def _has_changed(self, name: str, path: str, file: File, now: Stamp) -> bool:
        """On another machine a path may mean another file, so only a change after the task's read
        counts."""
        if self._own_variables is None:
            with suppress(OSError):
                changed_ns = max(now.changed_ns, now.modified_ns, os.lstat(path).st_ctime_ns)
                if changed_ns + (now.tick_ns() if now.is_coarse() else 0) < file.seen_ns:
                    return False
        if not file.digest and (digest := self._digests.get((name, file.stamp))):
            file = file._replace(digest=digest)
        return file.differs_from(path, now)

    def _changed_listings(
        self, one: Record, listing: Callable[[str], list[str]]
    ) -> Iterator[_Change]:
        if not (one.listed and one.files):
            return
        known = set(map(self._path_of, one.files))
        suffixes, since_ns = suffixes_of(known), min(x.seen_ns for x in one.files.values())
        for source in one.listed:
            if self._own_variables is not None:  # the script sees all files
                top = os.path.dirname(fixed_part(os.path.join(self._path_of(source), "")))
                for path in known:
                    if path.startswith(top + os.sep) and not os.path.exists(path):
                        yield _KEYING, path, f"{source} ({os.path.basename(path)} is gone)"
            for path in listing(self._path_of(source)):
                is_new = path not in known and path.endswith(suffixes)
                if not is_new or (one.function, path, True) in self._excused:
                    continue
                # An older file may be one that the task's machine lacks.
                if (now := stamp_of(path)) and not is_settled(now, since_ns):
                    yield _KEYING, path, f"{source} (the new file {os.path.basename(path)})"

    def _changed_outputs(self, one: Record) -> Iterator[_Change]:
        for name, file in one.returned:
            now = stamp_of(path := self._path_of(name))
            if now and now != file.stamp and self._has_changed(name, path, file, now):
                yield _RENAMING, (path, now), f"the output {name}"
            elif not now and self._own_variables is not None:
                yield "To write it again, call", (path, now), f"the output {name} (now gone)"

    def _other_changes(self, one: Record) -> Iterator[_Change]:
        for name, digests in one.variables.items():
            now = record.variable_digest(name, os.environ.get(name))
            is_inherited = self._own_variables is not None and name not in self._own_variables
            if is_inherited and now not in digests and not name.startswith("HUSTINGS_"):
                yield "Pass it as an argument, or call", (name, now), f"the variable {name}"
        script, statements = record.top_statements()
        is_pinned = (one.function, VERSION, "") not in self._submitted
        if one.script == script and not is_pinned:
            for digest in statements.keys() ^ one.statements.keys():
                text = f"`{(statements | one.statements)[digest]}` at the top of {script}"
                yield "If that matters, call", text, text

    def _news(self, topic: Hashable, causes: dict[Hashable, str], other: Hashable = None) -> str:
        """Return a list of the causes that were not named yet, under this or the other topic."""
        said = self._said[topic, reloads.cell, reloads.count]
        known = [*said, *self._said.get((other, reloads.cell, reloads.count), ())]
        texts = sorted({x for cause, x in causes.items() if all(cause not in y for y in known)})
        if not texts or len(said) >= MAX_NOTICES:
            return ""
        said.append(causes)
        more = f" and {len(texts) - _NAMED} more" if len(texts) > _NAMED else ""
        last = " (further causes are not listed)" if len(said) == MAX_NOTICES else ""
        shown = (x if x.isprintable() else ascii(x) for x in texts[:_NAMED])
        return ", ".join(shown) + more + last


def _is_module(part: str) -> bool:
    return part.endswith(".py") and " " not in part


def _short(function: str) -> str:
    return function.removeprefix("__main__.")
