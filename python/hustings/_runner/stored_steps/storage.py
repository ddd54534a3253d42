"""Orders the requests of an attempt's steps, and encodes their exceptions."""

from __future__ import annotations

import asyncio
from collections.abc import Iterable
from concurrent.futures import Future, ThreadPoolExecutor
from typing import TYPE_CHECKING

from ... import _core
from ..._serialization.codec import rebuild
from ..._serialization.exceptions import DATA
from .. import failures
from ..journal.storage import MAX_PICKLED, Storage, decode_value
from ..running import here
from .matching import Place

if TYPE_CHECKING:
    from ..._core import _Blame, _Written

_MAX_TEXTS = failures.MAX_MESSAGE_BYTES + failures.MAX_TRACEBACK_BYTES


class OrderedStorage(Storage):
    """Makes one request at a time, so the journal has the results in the order of the task."""

    _thread: ThreadPoolExecutor | None = None
    _storing: Future[None] | None = None
    """The latest write of exceptions by a coroutine. It fails if an earlier one did."""
    _ask = Storage.ask

    def ask(
        self, entry: _Written | None = None, blame: _Blame | None = None
    ) -> list[_core.JournalEntry]:
        if self._thread is None:
            return self._ask(entry, blame)
        return self._thread.submit(self._ask, entry, blame).result()

    def ask_async(self, entry: _Written | None = None) -> asyncio.Future[list[_core.JournalEntry]]:
        """Like ``ask``. The request is made even if the caller is cancelled."""
        return asyncio.shield(asyncio.wrap_future(self._executor().submit(self._ask, entry, None)))

    def store(self, exceptions: Iterable[_Written]) -> None:
        """Write exceptions, and wait for those that coroutines are writing."""
        if self._storing is not None:
            self._storing.result()
        for entry in exceptions:
            self.ask(entry)

    def store_async(self, exceptions: Iterable[_Written]) -> asyncio.Future[None] | None:
        """Like ``store``, but return the future to wait for, if there is one."""
        if entries := list(exceptions):
            self._storing = self._executor().submit(self._store_after, self._storing, entries)
        if self._storing is None or (self._storing.done() and not self._storing.exception()):
            return None
        return asyncio.shield(asyncio.wrap_future(self._storing))

    def close(self) -> None:
        """Wait for the requests that are under way."""
        thread, self._thread = self._thread, None
        if thread is not None:
            thread.shutdown()

    def _executor(self) -> ThreadPoolExecutor:
        if self._thread is None:
            self._thread = ThreadPoolExecutor(1, "hustings-journal")
        return self._thread

    def _store_after(self, earlier: Future[None] | None, entries: list[_Written]) -> None:
        if earlier is not None:
            earlier.result()
        for entry in entries:
            self._ask(entry, None)


def encode_exception(place: Place, error: BaseException, *, is_final: bool = False) -> _Written:
    """Return the entry of a step that raised. ``is_final``: the step must not run again."""
    pickled, *texts = failures.describe(error)[:4]
    fields = [pickled if len(pickled) <= MAX_PICKLED else b"", *texts, *[True] * is_final]
    body = _core.safe_dumps(fields, "an exception", 2 * (MAX_PICKLED + _MAX_TEXTS))
    return place, "raised", ("safe", body), None


def decode_exception(entry: _core.JournalEntry) -> tuple[BaseException, bool]:
    """Return the exception of a step, and whether it is final."""
    pickled, type_name, message, traceback, *is_final = decode_value(entry)
    if not (here.host.allow_pickle or pickled.startswith(DATA)):
        pickled = b""
    failure = {"pickled": pickled, "type_name": type_name, "message": message}
    return rebuild({"kind": "failure", "traceback": traceback, **failure}), bool(is_final)
