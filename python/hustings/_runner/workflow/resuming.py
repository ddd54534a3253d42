"""Decides how a failed workflow can be resumed.

What has failed since its last recorded call is repeated. If the failure that ended it came before
that call, the call may have undone something, and only force resumes the workflow.
"""

from __future__ import annotations

from collections.abc import Container

from ..failures import chain
from .log import Change
from .places import Branch, Place


class Failures:
    """The calls of one attempt, and which of them it has seen to fail."""

    def __init__(self, main: Branch) -> None:
        self._main = main
        self.calls: list[Place] = []
        self.calls_at_end: int | None = None
        """The number of calls when the function ended. Its other coroutines may make more."""
        self.unsuccessful: dict[bytes, float] = {}
        """Each with the number of calls when the function learnt that; infinite for a child whose
        end it has not seen."""
        self._errors: dict[int, tuple[BaseException, float]] = {}

    def note(self, key: bytes, error: BaseException | None = None, at: int | None = None) -> None:
        """The function sees that a call has failed, timed out or been cancelled."""
        self.unsuccessful[key] = len(self.calls) if at is None else at
        if error is not None:
            self._errors.setdefault(id(error), (error, self.unsuccessful[key]))

    def plan(self, error: BaseException, recorded: Container[bytes]) -> Change:
        """Return what the journal must know of an attempt that ``error`` has ended."""
        made = [
            (at, x)
            for at, x in enumerate(self.calls, 1)
            if x.key in recorded and x.call.kind != "now"
        ]
        last = made[-1][0] if made else 0
        causes = self._causes(error)
        seen_at = [self._errors[x][1] for x in causes if x in self._errors]
        seen_at += [] if self.calls_at_end is None else [self.calls_at_end]
        if min(seen_at, default=last) < last or any(id(x.handled) in causes for _, x in made):
            return self._plan_forced(made, causes, min(seen_at, default=last), recorded)
        repeated = (key for key, at in self.unsuccessful.items() if at >= last and key in recorded)
        # Reading the clock undoes nothing, and the resumed run may not get there.
        return Change(repeated=b"".join([*repeated, *(x.key for x in self.calls[last:])]))

    def _plan_forced(
        self,
        made: list[tuple[int, Place]],
        causes: set[int],
        seen_at: float,
        recorded: Container[bytes],
    ) -> Change:
        """A forced resume passes over the calls of handlers. Any other call after the failure must
        be independent of it: that of a coroutine in which nothing has failed."""
        kept = [(at, x) for at, x in made if id(x.handled) not in causes]
        last = max((at for at, _ in kept if at <= seen_at), default=0)
        places = {x.key: x for x in self.calls if x.key in recorded}
        abandoned = {k for k, x in places.items() if id(x.handled) in causes}
        repeated = {
            k for k, at in self.unsuccessful.items() if at >= last and k in recorded
        } - abandoned
        affected = {self._main, *(places[k].branch for k in repeated | abandoned if k in places)}
        if any(x.branch in affected or x.handled is not None for at, x in kept if at > seen_at):
            return Change(has_compensated=True)
        # Reading the clock undoes nothing, and the resumed run may not get there.
        abandoned.update(
            x.key for x in self.calls[last:] if x.call.kind == "now" and x.branch in affected
        )
        return Change(
            has_compensated=True,
            repeated=b"".join(sorted(repeated)),
            handler_calls=b"".join(sorted(abandoned)),
        )

    def has_seen(self, error: BaseException) -> bool:
        """Return True if a call has raised this exception, or one of its causes."""
        return not self._errors.keys().isdisjoint(self._causes(error))

    def _causes(self, error: BaseException) -> set[int]:
        """Return the ``id`` of an exception and of its causes. That of a call has none: a failed
        compensation is repeated, whatever it was for."""
        return set(chain(error, self._errors))
