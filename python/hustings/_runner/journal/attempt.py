"""What one attempt of a plain task records, and what that makes of its end."""

from __future__ import annotations

import asyncio
import contextlib
import sys
import uuid
from collections.abc import Callable
from typing import TYPE_CHECKING, Any

from ..._base.attempt import Attempt
from ..._inspect.digests.hashing import hash_of
from ..._inspect.digests.stable import Digester
from ...errors import HustingsError
from .. import children, execution
from ..answers import Answer
from ..failures import chain, describe
from .storage import Storage, decode_value

if TYPE_CHECKING:
    from ..._core import JournalEntry, _Blame


class Journal:
    """The journal as one attempt sees it."""

    is_workflow = is_suspended = False

    def __init__(self, attempt: Attempt) -> None:
        self._attempt, self.storage = attempt, Storage(attempt)
        self.final_errors: list[BaseException] = []
        """No retry helps against these."""
        self._replaced: list[tuple[str, BaseException]] = []
        """The failed children in whose handlers the task has submitted another."""
        self._entries: dict[bytes, JournalEntry] | None = None

    def before_child(self) -> bool:
        """Prepare for a child. Return True if it is part of the cleanup of a cancelled task."""
        self.check()
        return self._attempt.knows_cancel or self._is_own_cancellation(sys.exc_info()[1])

    def note_fallback(self, handled: BaseException) -> None:
        """The task submits a child while it handles this exception."""
        failed, causes = self._attempt.ensure_children().failed, chain(handled)
        self._replaced += [x for x in failed if id(x[1]) in causes and x not in self._replaced]

    def send_signal(
        self, name: str, receiver: tuple[str, bytes], value: Any, send: Callable[[bytes], bool]
    ) -> bool:
        """Send a signal, unless an earlier attempt has sent an equal one. If it may have, the
        receiver may have ended because of that, which is no error."""
        key = children.signal_id(Digester().of((name, receiver[0], value)), is_lasting=True)
        new_id = uuid.uuid4().hex
        signal_id = self._once(key, name, lambda: new_id)
        key = hash_of("sent", [key, receiver[1]])
        return bool(
            self._once(key, name, lambda: send(bytes.fromhex(signal_id)) or signal_id != new_id)
        )

    def _once(self, key: bytes, name: str, fn: Callable[[], Any]) -> Any:
        if self._entries is None:
            self._entries = {entry.key: entry for entry in self._read_entries()}
        self.check()
        if key in self._entries:
            return decode_value(self._entries[key])
        stored = "json", execution.encode_result("json", value := fn())
        first = self.storage.ask(((key, 0, f"signal {name:.50}", 0), "returned", stored, None))
        return decode_value(first[0]) if first else value

    def _read_entries(self) -> list[JournalEntry]:
        return self.storage.ask() if self._attempt.number > 1 or self._attempt.is_replay else []

    def check(self) -> None:
        """Raise if the attempt may do nothing more."""
        if self.storage.status == "replaced":
            # No `except Exception` catches it: nobody wants what this attempt would do next.
            raise asyncio.CancelledError("another attempt has replaced this one, or it is over")

    def is_cancelled_here(self) -> bool:
        """Return True if the task is cancelled and has not been told, and its replay is over."""
        if self._attempt.knows_cancel:
            return False
        if not self._attempt.cleanup_of:
            self.storage.ask()  # the child's outcome may come before the node's signal
        return self.is_cancellation_due() or self.storage.status == "replaced"

    def is_cancellation_due(self) -> bool:
        """Return True if the task is cancelled, and this attempt has not been told."""
        is_cancelled = self._attempt.cleanup_of or self.storage.status == "cleans_up"
        return bool(is_cancelled) and not self._attempt.knows_cancel

    def cancellation(self) -> asyncio.CancelledError:
        """Return the exception that tells the attempt."""
        self._attempt.knows_cancel = True
        return asyncio.CancelledError("the task was cancelled")

    def _is_own_cancellation(self, handled: BaseException | None) -> bool:
        """A cancelled task may learn of it from a child, which was cancelled with it."""
        is_cancelled = self.is_cancellation_due() or self._attempt.is_cancelled()
        return is_cancelled and any(map(execution.is_cancellation, chain(handled).values()))

    def finish(self, error: BaseException | None) -> Answer | None:
        """End the attempt. Return its answer, if the journal decides that."""
        if error is None:
            return None
        if (blame := self._blame(error)) is not None:
            with contextlib.suppress(HustingsError):  # the task's own exception says more
                self.storage.ask(blame=blame)
        is_final = not chain(error).keys().isdisjoint(map(id, self.final_errors))
        return describe(error, is_final=True) if is_final else None

    def _blame(self, error: BaseException) -> _Blame | None:
        """A replaced child stays failed, unless ``error`` comes from it or from an earlier one."""
        ids, causes = [uuid.UUID(x).bytes for x, _ in self._replaced], chain(error)
        first = next((i for i, x in enumerate(self._replaced) if id(x[1]) in causes), len(ids))
        return (b"", b"".join(ids), b"".join(ids[first:])) if ids else None
