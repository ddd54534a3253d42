"""Gives the calls of a task with ``cache=`` their keys."""

from __future__ import annotations

from collections.abc import Callable
from typing import TYPE_CHECKING, Any

from .. import _core
from .._serialization import future_arguments
from .._serialization.caching.keys import CallKeys, Modules, of_module_state, short_hash
from .._serialization.caching.loaded import HEAD_BYTES, PARTIAL
from .._serialization.calls import Series
from ..errors import ConfigError
from . import parent
from .cache import ProjectCode

if TYPE_CHECKING:
    from .._serialization.capture.script import FunctionSnapshot
    from .._serialization.state.expectations import StateWatch
    from ..options import TaskOptions

_HOW_IT_RUNS = ("timeout", "limit", "resources", "labels", "memory")
"""Options that a user corrects after an interrupt. Unfinished calls would keep the old ones."""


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
        self._of_state: tuple[object, object, bytes] = self, self, b""
        """The state that the last call expected, the places that it writes, and their digest."""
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
    ) -> tuple[tuple[bytes, bytes, bytes], int]:
        """Return the fields of ``CachedCall``. The cluster adds the values of futures."""
        key, listed = b"", b""
        if has_inputs:
            paths = list(future_arguments.find_futures(call))
            key, call = (
                ascii(paths).encode(),
                future_arguments.replace(call, [(x, None) for x in paths]),
            )
        released, stable = self._calls.of(
            *call, snapshot, None if series is None else series.digests
        )
        around = b""
        if not self._is_named:
            modules, listed = _modules_of_parent() or self._project.modules()
            self._project.initializer()  # raises if it has no digest
            around = modules + self._state_digest(expected)
        elif self._project.earlier_work is not None:
            # The next run may have other modules, and another text for them.
            listed = PARTIAL + self._project.modules().listed[1:]
        if self._code is None:
            how = ascii([getattr(self._options, name) for name in _HOW_IT_RUNS]).encode()
            code = _core.fingerprint(self._calls.code() + how + (around or listed)) % (1 << 64)
            if self._project.earlier_work is not None:
                self._project.earlier_work.replace(self._name, code)
            self._code = code
        stable = b"" if stable == released else short_hash(key + stable + around)
        return (short_hash(key + released + around), stable, listed), self._code

    def _state_digest(self, expected: object) -> bytes:
        written = () if self._state is None else self._state.written_places()
        if (state := self._of_state)[0] is not expected or state[1] is not written:
            changed = [] if self._state is None else self._state.changed_values()
            defaults = [] if self._state is None else self._state.defaults()
            state = self._of_state = expected, written, of_module_state(changed, written, defaults)
        return state[2]


def _modules_of_parent() -> Modules | None:
    """Return the modules in the key of the running task. Its runner has imported only some."""
    attempt = parent.task.attempt()
    listed = None if attempt is None else attempt.keyed_modules
    return Modules(listed[1:HEAD_BYTES], listed) if listed else None
