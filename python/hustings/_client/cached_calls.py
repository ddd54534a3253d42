"""Gives the calls of a task with ``cache=`` their keys."""

from __future__ import annotations

import contextlib
import json
import os
from collections.abc import Callable
from operator import is_
from typing import TYPE_CHECKING, Any

from .. import _core
from .._inspect.digests.hashing import short_hash
from .._serialization import future_arguments, initializers
from .._serialization.caching.contents import Code, content_digest
from .._serialization.caching.dependencies import Files, check_paths
from .._serialization.caching.keys import (
    CallDigests,
    CallKeys,
    Modules,
    digest_after,
    is_pickled_whole,
    of_module_state,
)
from .._serialization.caching.loaded import HEAD_BYTES, PARTIAL
from .._serialization.caching.parts import Description, Parts, brief
from .._serialization.calls import Series
from .._serialization.capture.registered import registered
from .._serialization.capture.script import this_script
from ..errors import ConfigError
from ..future import gather
from . import parent
from .cache import ProjectCode

if TYPE_CHECKING:
    from .._serialization.capture.script import FunctionSnapshot
    from .._serialization.state.expectations import StateWatch
    from ..options import TaskOptions

_HOW_IT_RUNS = ("timeout", "limit", "resources", "labels", "memory")
"""Options that a user corrects after an interrupt. Unfinished calls would keep the old ones."""
SENT_EVERY = 64
"""The parts of a function go with its first so many calls, and then with one in so many."""
_REPORT_EVERY = 1024
"""Calls after which a script that reads no results hears of stale hits."""
_NO_FILES = Files(b"", {}, [])
KeyParts = tuple[int, str]
"""The fields of the message of that name."""


class CachedCalls:
    """The keys of one function's calls on one cluster."""

    def __init__(
        self,
        function: Callable[..., Any] | None,
        name: str,
        options: TaskOptions,
        project: ProjectCode,
        state: StateWatch | None,
    ) -> None:
        """Raises ``ConfigError`` if there is neither a function nor a text for its code."""
        version = options.cache if isinstance(options.cache, str) else None
        if function is None and version is None:
            raise ConfigError(
                "cache=True: the code behind a name is not known here; give the function, or name "
                'its code, as in cache="v1"'
            )
        self._calls, self._state = CallKeys(function, version), state
        self._name, self._project, self._is_named = name, project, version is not None
        self._options = options
        self._code: int | None = None
        """A hash of the code and the options of the first call."""
        self._described: tuple[object, Description, KeyParts] | None = None
        self._count = 0
        self._of_series: tuple[tuple[object, ...], bytes, bytes, bytes, str] = (), b"", b"", b"", ""
        """The series, snapshot and state of the last call, and all that further ones share."""
        self._of_state: tuple[object, object, tuple[bytes, Parts]] = self, self, (b"", {})
        """The state that the last call expected, the places that it writes, and their digest."""
        project.tell_of_loss()
        if version is None:
            project.sources.note(function)

    def key_of(
        self,
        call: future_arguments.Call,
        snapshot: FunctionSnapshot | None,
        expected: object,
        series: Series | None,
        *,
        has_inputs: bool,
    ) -> tuple[tuple[bytes, bytes, bytes], int, list[KeyParts], str]:
        """Return the fields of ``CachedCall``. The cluster adds the values of futures."""
        shared = series and series.identity, snapshot and snapshot.identity, expected
        last, head, around, listed, named_files = self._of_series
        is_due = self._count < SENT_EVERY or not (self._count + 1) % SENT_EVERY
        if series and last and not (is_due or has_inputs) and all(map(is_, shared, last)):
            self._count += 1
            if head and not call[1] and (digest := digest_after(head, call[0])):
                return (short_hash(digest + around), b"", listed), self._code or 0, [], named_files
            digests = self._calls.of(*call, snapshot, series.digests)
            return _key(b"", digests, around, listed), self._code or 0, [], named_files
        key, listed, files = b"", b"", _NO_FILES
        if self._options.depends_on is not None:
            files = self._files_of(call, series, has_inputs=has_inputs)
        is_per_call = callable(self._options.depends_on)
        common, own = (_NO_FILES, files) if is_per_call else (files, _NO_FILES)
        if has_inputs:
            paths = list(future_arguments.find_futures(call))
            key, call = (
                ascii(paths).encode(),
                future_arguments.replace(call, [(x, None) for x in paths]),
            )
        digests = self._calls.of(*call, snapshot, None if series is None else series.digests)
        around = b""
        others: tuple[Parts, ...] = ()
        if not self._is_named:
            modules, listed, of_modules = _modules_of_parent() or self._project.modules()
            self._project.initializer()  # raises if it has no digest
            state, of_state = self._state_digest(expected)
            around, others = modules + state, (of_modules, of_state)
            if registered.names:
                around += registered.digest(lambda x: content_digest(x, Code.SENT))
        elif self._project.earlier_work is not None:
            # The next run may have other modules, and another text for them.
            listed = PARTIAL + self._project.modules().listed[1:]
        if self._code is None:
            how = ascii([getattr(self._options, name) for name in _HOW_IT_RUNS]).encode()
            code = self._calls.code() + how + (around or listed) + common.digest
            self._code = _core.fingerprint(code) % (1 << 64)
        if self._project.earlier_work is not None:
            self._project.earlier_work.note_call(self._name, self._code)
        described = self._described
        if described is None or described[0] != (digests.callable, around, common.digest):
            named = self._calls.parts(digests, snapshot)
            named |= {name: x for more in others for name, x in more.items()}
            described = self._describe((digests.callable, around, common.digest), named, common)
        parts = self._parts_of(described[1:], call, digests, own)
        around += files.digest
        named_files = json.dumps(files.parts) if files.parts else ""
        if series and series.identity and not is_per_call:
            self._of_series = shared, digests.head(), around, listed, named_files
        return _key(key, digests, around, listed), self._code, parts, named_files

    def _files_of(
        self, call: future_arguments.Call, series: Series | None, *, has_inputs: bool
    ) -> Files:
        """Wait for the futures among the arguments only if the files cannot be found without."""
        scanner = self._project.scanner
        try:
            return scanner.scan(self._paths_of(call), series and series.identity)
        except Exception:
            if not (has_inputs and callable(self._options.depends_on)):
                raise
        futures = future_arguments.find_futures(call)
        gather(futures.values(), return_exceptions=True)
        if any(x.state != "succeeded" for x in futures.values()):
            # The call fails with its input. If it is retried later, it must share no key.
            return Files(os.urandom(16), {}, [])
        scanner.forget()
        values = [(path, x.result()) for path, x in futures.items()]
        return scanner.scan(self._paths_of(future_arguments.replace(call, values)), None)

    def _paths_of(self, call: future_arguments.Call) -> tuple[str, ...]:
        if callable(given := self._options.depends_on):
            args, kwargs = call
            given = given(*args, **{k: x for k, x in kwargs.items() if k != initializers.ARGUMENT})
        return check_paths(given)

    def noting_call(
        self, send: Callable[..., _core.Future[Any]]
    ) -> Callable[..., _core.Future[Any]]:
        """Return ``send`` for a call with files, whose scan lasts until the script waits for it."""
        scanner = self._project.scanner

        def send_and_note(*args: Any, **kwargs: Any) -> _core.Future[Any]:
            scanner.last_call = future = send(*args, **kwargs)
            return future

        return send_and_note if scanner.has_reusable() else send

    def watching_files(
        self, send: Callable[..., _core.Future[Any]], call: future_arguments.Call, keyed: str
    ) -> Callable[..., _core.Future[Any]]:
        """Return ``send`` for a call that waits for other tasks. They may write the files that are
        ``keyed`` already, and no runner sees that if the call hits."""
        try:
            paths = self._paths_of(call)
        except Exception:  # it needs the values of futures, for which `key_of` has waited
            values = [(at, x.result()) for at, x in future_arguments.find_futures(call).items()]
            paths = self._paths_of(future_arguments.replace(call, values))

        def check(future: _core.Future[Any]) -> None:
            if future.state == "succeeded" and not future.attempt:
                with contextlib.suppress(ConfigError):  # the files were temporary
                    now = self._project.scanner.scan(paths, None).parts
                    self._project.reports.report_outdated_key(self._name, json.loads(keyed), now)

        def send_and_watch(*args: Any, **kwargs: Any) -> _core.Future[Any]:
            (future := send(*args, **kwargs))._on_done(check)
            return future

        return send_and_watch

    def _describe(
        self, identity: object, parts: Parts, files: Files
    ) -> tuple[object, Description, KeyParts]:
        script = this_script()
        version = script.version[:4].hex() if script.file else ""
        if callable(self._options.depends_on):
            files = files._replace(parts={"a file of each call": ""})
        made = Description(self._name, parts, files.parts, {}, version, brief(script.process))
        self._project.reports.note_call(made, ())
        self._count, self._described = 0, (identity, made, (self._subject(), made.encode()))
        return self._described

    def _parts_of(
        self,
        of_function: tuple[Description, KeyParts],
        call: future_arguments.Call,
        digests: CallDigests,
        files: Files,
    ) -> list[KeyParts]:
        """Return what the cluster compares: the parts of the function, the files of this call, and
        the arguments of a run's first call, which show a value that differs in each process."""
        (described, encoded), project = of_function, self._project
        self._count = count = self._count + 1
        is_due = count < SENT_EVERY or not count % SENT_EVERY
        parts = [encoded] if is_due and _modules_of_parent() is None else []
        if files is not _NO_FILES:
            own = Description(self._name, {}, files.parts, {}, "", "")
            project.reports.note_call(own, files.paths)
            parts.append((self._subject(digests.stable), own.encode()))
        if count == 1 and project.is_first_call(self._name):
            given = [*enumerate(call[0], 1), *call[1].items()]
            names = [k for k, x in given if not is_pickled_whole(x)]
            values = [x[1] for x in digests.arguments if isinstance(x, tuple)]
            found = {f"argument {k}": brief(x) for k, x in zip(names, values, strict=True)}
            first = described._replace(arguments=found)
            parts += [(self._subject(b"first"), first.encode())] if found else []
        if not count % _REPORT_EVERY:
            project.reports.report()
        return parts

    def _subject(self, detail: bytes = b"") -> int:
        """Scripts that share a cluster are not compared, nor a script with its tasks."""
        script, is_child = os.path.basename(this_script().file or ""), bool(parent.task.attempt())
        return _core.fingerprint(ascii((self._name, script, is_child, detail)).encode()) >> 64

    def _state_digest(self, expected: object) -> tuple[bytes, Parts]:
        found = None if self._state is None else self._state.analysis
        written = () if found is None else found.written
        if (state := self._of_state)[0] is not expected or state[1] is not written:
            changed = [] if found is None else found.changed_values()
            defaults = [] if found is None else found.reads.defaults()
            state = self._of_state = expected, written, of_module_state(changed, written, defaults)
        return state[2]


def _key(
    inputs: bytes, call: CallDigests, around: bytes, listed: bytes
) -> tuple[bytes, bytes, bytes]:
    stable = b"" if call.stable == call.released else short_hash(inputs + call.stable + around)
    return short_hash(inputs + call.released + around), stable, listed


def _modules_of_parent() -> Modules | None:
    """Return the modules in the key of the running task. Its runner has imported only some."""
    attempt = parent.task.attempt()
    listed = None if attempt is None else attempt.keyed_modules
    return Modules(listed[1:HEAD_BYTES], listed, {}) if listed else None
