"""Records a cached call that names no path, with little work unless it uses a file after all."""

from __future__ import annotations

import threading
import time

from ..._serialization.caching.record import without_inputs
from . import watches
from .inputs import Inputs, working_folder
from .named import paths_in_result


class LazyInputs:
    """Keeps how a call began, and creates its ``Inputs`` from that at their first use."""

    __slots__ = ("_began_ns", "_first", "_folder", "_inputs", "_observed", "is_closed")
    _lock = threading.RLock()

    def __init__(self, first_environment: dict[str, str] | None) -> None:
        self._first, self._began_ns = first_environment, time.time_ns()
        self._folder = folder = working_folder()
        watching = watches.of_process()
        self._observed = None if watching is None else (watching, watching.begin(folder))
        self._inputs: Inputs | None = None
        self.is_closed = False

    def get(self) -> Inputs:
        """Return the inputs. Any thread of the call may ask."""
        with self._lock:
            if self._inputs is None:
                inputs = Inputs(self._first, self._began_ns, self._folder)
                inputs.continue_observation(self._observed)
                self._inputs = inputs
            return self._inputs

    @property
    def is_doubtful(self) -> bool:
        """See ``Inputs``."""
        return self._inputs is not None and self._inputs.is_doubtful

    def add_record(self, encoded: bytes) -> None:
        """See ``Inputs``."""
        self.get().add_record(encoded)

    def finish(self, function: str, keyed_files: str, value: object) -> bytes:
        """See ``Inputs``."""
        observed = self._observed
        try:
            has_events = observed is not None and observed[0].seen_by(observed[1]) is not None
            if has_events or self._inputs is not None or paths_in_result(value):
                return self.get().finish(function, keyed_files, value)
            return without_inputs(function)
        finally:
            self._observed, self.is_closed = None, True
