"""The cache as one client sees it: what its keys have in common, and the list of its entries."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass
from types import ModuleType
from typing import TYPE_CHECKING, Any

from .. import _core
from .._serialization.caching import loaded as loaded  # notes imports, for tasks in threads
from ..errors import NotSerializableError

if TYPE_CHECKING:
    from .._serialization.caching.keys import Modules
    from .._serialization.capture.script import FunctionSnapshot
    from .._serialization.shipping.sources import ScriptSources
    from .earlier_work import EarlierWork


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


class ProjectCode:
    """The code that the calls of one cluster run besides their functions."""

    def __init__(
        self,
        sources: ScriptSources | None,
        initializer: Callable[[], bytes] | None,
        earlier_work: EarlierWork | None,
        *,
        is_local: bool,
    ) -> None:
        """``sources``: those that are shipped. ``initializer``: see ``initializer_key``."""
        from .._serialization.shipping.sources import ScriptSources

        self.sources = sources or ScriptSources(warns=False)
        self.initializer = initializer or bytes
        self.earlier_work, self._is_local = earlier_work, is_local
        self._modules: tuple[int, Modules] | None = None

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
            made = Modules.of(sources, initializer, is_complete=self._is_local)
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
    from .._inspect.digests.contents import Code
    from .._serialization.caching.keys import keyed

    try:
        found = keyed("the initializer", (initializer, tuple(initargs)), Code.WHOLE)
    except NotSerializableError as error:
        problem = str(error)

        def refuse() -> bytes:
            raise NotSerializableError(problem)

        return refuse
    return lambda: found
