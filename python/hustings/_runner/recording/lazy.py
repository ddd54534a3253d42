"""Records a cached call that names no path, with little work unless it uses a file after all."""

from __future__ import annotations

import time

from ..._serialization.caching.record import without_inputs
from . import watches
from .inputs import Inputs, working_folder
from .named import paths_in_result


class LazyInputs:
    """Keeps how a call began, and creates its ``Inputs`` from that at their first use."""

    __slots__ = ("_began_ns", "_first", "_folder", "_made", "_observed", "is_closed")

    def __init__(self, first_environment: dict[str, str] | None) -> None:
        self._first, self._began_ns = first_environment, time.time_ns()
        self._folder = folder = working_folder()
        watching = watches.of_process()
        self._observed = None if watching is None else (watching, watching.begin(folder))
        self._made: list[Inputs] = []
        """The first counts. Threads may add more, since a lock would stay held in a fork."""
        self.is_closed = False

    def get(self) -> Inputs:
        """Return the inputs. Any thread of the call may ask."""
        if not self._made:
            inputs = Inputs(self._first, self._began_ns, self._folder)
            inputs.continue_observation(self._observed)
            self._made.append(inputs)
        return self._made[0]

    @property
    def is_doubtful(self) -> bool:
        """See ``Inputs``."""
        return self._made[0].is_doubtful if self._made else False

    def add_record(self, encoded: bytes) -> None:
        """See ``Inputs``."""
        self.get().add_record(encoded)

    def finish(self, function: str, keyed_files: str, value: object) -> bytes:
        """See ``Inputs``."""
        observed = self._observed
        try:
            has_events = observed is not None and observed[0].seen_by(observed[1]) is not None
            if has_events or self._made or paths_in_result(value):
                return self.get().finish(function, keyed_files, value)
            return without_inputs(function)
        finally:
            self._observed, self.is_closed = None, True
