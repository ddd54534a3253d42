"""The cache as one client sees it: what its keys have in common, and the list of its entries."""

from __future__ import annotations

import functools
import os
from collections.abc import Callable, Collection, Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass
from types import ModuleType
from typing import TYPE_CHECKING, Any, NamedTuple

from .. import _core
from .._base.warning import say
from .._serialization.caching import loaded as loaded  # notes imports, for tasks in threads
from ..errors import NotSerializableError

if TYPE_CHECKING:
    from .._serialization.caching.dependencies import Scanner
    from .._serialization.caching.keys import Modules
    from .._serialization.capture.script import FunctionSnapshot
    from .._serialization.shipping.sources import ScriptSources
    from .cache_reports import CacheReports
    from .earlier_work import EarlierWork

_told: set[str] = set()


@dataclass(frozen=True)
class CachedResult:
    """An entry of the cache."""

    key: str
    function: str
    size: int
    """Bytes of the encoded result."""
    stored_at: float
    """In seconds since 1970."""
    used_at: float


def list_cache(client: _core.Client, function: str, timeout: float) -> Iterator[CachedResult]:
    """Yield the entries of a function; with an empty name, all."""
    after = b""
    while rows := client.list_cache(function, after, timeout):
        after = rows[-1][0]
        for key, name, size, stored_ms, used_ms in rows:
            yield CachedResult(key.hex(), name, size, stored_ms / 1000, used_ms / 1000)


class LocalRunners(NamedTuple):
    """How the runners of a local cluster differ from their script."""

    folder: str | None = None
    variables: Collection[str] = ()
    data_dir: str | None = None


class ProjectCode:
    """The code that the calls of one cluster run besides their functions."""

    def __init__(
        self,
        sources: ScriptSources | None,
        initializer: Callable[[], bytes] | None,
        earlier_work: EarlierWork | None,
        client: _core.Client,
        local: LocalRunners | None,
        keeping: str,
    ) -> None:
        """``sources``: those that are shipped. ``initializer``: see ``initializer_key``.
        ``keeping``: how to keep a cache that would end with the cluster."""
        from .._serialization.shipping.sources import ScriptSources

        self.sources = sources or ScriptSources(warns=False)
        self.initializer = initializer or bytes
        self.earlier_work, self._client, self._local = earlier_work, client, local
        self._keeping = keeping
        self._called: set[str] = set()
        self._modules: tuple[int, Modules] | None = None

    @functools.cached_property
    def reports(self) -> CacheReports:
        """Explains misses and hits."""
        from .cache_reports import CacheReports

        return CacheReports(
            self._client, self._folder(), None if self._local is None else self._local.variables
        )

    @functools.cached_property
    def scanner(self) -> Scanner:
        """Digests the files of ``depends_on``."""
        from .._serialization.caching.dependencies import Scanner

        return Scanner(self._folder(), None if self._local is None else self._local.data_dir)

    def _folder(self) -> Callable[[], str]:
        folder = None if self._local is None else self._local.folder
        return lambda: folder or os.getcwd()

    def report(self) -> None:
        """Say what is left to say about cached calls."""
        if "reports" in vars(self):
            self.reports.report()

    def tell_of_loss(self) -> None:
        """Say once in a process that the cache will not outlast its cluster."""
        if self._keeping and self._keeping not in _told:
            _told.add(self._keeping)
            say(f"cached results end with this cluster. To keep them, {self._keeping}")

    def is_first_call(self, function: str) -> bool:
        """Return True once for each function, on a local cluster with a data directory."""
        is_first = self.earlier_work is not None and function not in self._called
        self._called.add(function)
        return is_first

    def version_for(self, function: Any, snapshot: FunctionSnapshot | None) -> int:
        """Return a hash of the modules behind a function and its globals, for a reused task id.

        Other modules do not count, since two scripts may submit the same call.
        """
        used = [
            function,
            getattr(function, "func", None),
            *(snapshot.watch.values.values() if snapshot else ()),
        ]
        return self.sources.version_of(frozenset(map(_module_of, used)))

    def modules(self) -> Modules:
        """Describe the modules of the project as they are now."""
        last = self._modules
        if last is None or last[0] != self.sources.update():
            from .._serialization.caching.keys import Modules

            version, sources = self.sources.for_keys()
            initializer = b""
            with suppress(NotSerializableError):  # calls that name their code need none
                initializer = self.initializer()
            is_complete = self._local is not None and self._local.folder is not None
            made = Modules.of(sources, initializer, is_complete=is_complete)
            last = self._modules = version, made
        return last[1]


def _module_of(value: Any) -> str:
    if isinstance(value, ModuleType):
        return value.__name__
    return str(getattr(value if callable(value) else type(value), "__module__", ""))


def initializer_key(
    initializer: Callable[..., object] | None, initargs: Sequence[Any]
) -> Callable[[], bytes] | None:
    """Digest an initializer as it is now. If that fails, only cached calls raise the error."""
    if initializer is None:
        return None
    from .._serialization.caching.contents import Code
    from .._serialization.caching.keys import keyed

    try:
        found = keyed("the initializer", (initializer, tuple(initargs)), Code.WHOLE)
    except NotSerializableError as error:
        problem = str(error)

        def refuse() -> bytes:
            raise NotSerializableError(problem)

        return refuse
    return lambda: found
