"""Tells a script how the node of its task differs from its own machine."""

from __future__ import annotations

import contextlib
import importlib.util
import logging
import operator
import os
import sys
import warnings
from collections.abc import Mapping
from pathlib import Path
from types import AsyncGeneratorType, GeneratorType
from typing import TYPE_CHECKING, Any

from .._base.attempt import Attempt
from .._inspect import names
from .._inspect.modules import imported_source
from .._platform import HAS_PROCESSES, require_processes
from .._platform.references import explain_foreign_path
from .._serialization import edits
from .._serialization.repeated import Call
from .._serialization.shipping.packages import package_of
from ..errors import HustingsWarning
from .running import here

if TYPE_CHECKING:
    from .._serialization.shipping.bundle import Bundle
    from .shipped import Finder

Packages = Mapping[str, tuple[str, str]]
"""Name and version of the script's packages, by their top-level modules."""

_logged: set[str] = set()
_compared: tuple[Packages, int, list[str]] | None = None
"""The last packages, the number of modules at that time, and the warnings about them."""
_stale: dict[str, tuple[int, list[str]]] = {}
"""The same for the last bundle, by its name."""
_same = ""
"""The last bundle whose files this process has."""


def other_versions(packages: Packages) -> list[str]:
    """Return a warning for each package that this process has imported in another version."""
    global _compared
    last = _compared
    if last is None or last[0] is not packages or last[1] != len(sys.modules):
        count, found = len(sys.modules), {}
        for module, (name, version) in packages.items():
            if (own := package_of(module)) is not None and own.version != version:
                found[name] = (
                    f"node {here.host.node} has {own.name} {own.version}, the script has "
                    f"{version}; install {name}=={version} there if results must be the same"
                )
        last = _compared = packages, count, list(found.values())
    return last[2]


def other_sources(name: str, content: Any) -> list[str]:
    """Return a warning if a task in a thread of its node may have used older modules."""
    if HAS_PROCESSES and _stale.get(name, (0, []))[0] != len(sys.modules):
        from .._serialization.shipping.bundle import Bundle
        from .shipped import stale_modules

        stale = ", ".join(stale_modules(Bundle(memoryview(content))))
        text = (
            f"tasks with run_in='thread' use the code of node {here.host.node}, which has another "
            f"version of {stale} than the script; install it there, or use run_in='process'"
        )
        _stale.clear()
        _stale[name] = len(sys.modules), [text] if stale else []
    return _stale.get(name, (0, []))[1]


def require_same_files(name: str, content: Any) -> None:
    """On Windows, where no runner unpacks a bundle: raise ``PlatformError`` if a task needs it."""
    global _same
    if _same != name:
        from .._serialization.shipping.bundle import Bundle

        bundle = Bundle(memoryview(content))
        if bundle.manifest.folder is not None:
            require_processes(f"files= for node {here.host.node}", "give the data as arguments")
        if other := ", ".join(x for x in bundle.manifest.modules if not _has_source(x, bundle)):
            remedy = "restart its script with the files that the task was submitted with"
            require_processes(f"shipping {other} to node {here.host.node}", remedy)
        _same = name


def _has_source(module: str, bundle: Bundle) -> bool:
    """Return True if this process has, or would import, the bundle's version of a module."""
    with contextlib.suppress(ImportError, OSError, ValueError):
        spec = importlib.util.find_spec(module)
        if spec is not None and spec.origin is not None:
            own = imported_source(spec) if module in sys.modules else Path(spec.origin).read_bytes()
            # By lines, since Git on Windows changes their endings.
            return own is not None and own.splitlines() == bundle.source_of(module).splitlines()
    return False


def other_state() -> list[str]:
    """Return the warnings about the state that this thread's attempt has found, and forget them."""
    thread = names.here
    texts, verification = thread.warnings, thread.verification
    thread.warnings, thread.verification = (), None
    return [*texts, *(() if verification is None else verification.end())]


def explain_state(error: BaseException) -> None:
    """Add the warnings about state to an exception, which they may well explain."""
    for text in other_state():
        _log(text)
        _note(error, text)


def _log(text: str) -> None:
    if text not in _logged:
        _logged.add(text)
        logging.getLogger("hustings").warning("%s", text)


def with_warnings(value: Any, attempt: Attempt, edited: edits.Versions) -> Any:
    """Return a result that warns when it is unpickled, even if the rest then fails to load.
    ``edited``: modules of which a reader with earlier versions is warned."""
    texts = other_state()
    if attempt.packages is not None:
        texts += other_versions(attempt.packages)
        texts += other_sources(*attempt.bundle) if attempt.bundle else ()
    for text in texts:
        _log(text)
    calls = [Call(warnings.warn, text, HustingsWarning) for text in texts]
    calls += [Call(edits.warn_if_newer, edited)] if edited else []
    # A generator is no result, and the caller must still recognize it.
    is_generator = isinstance(value, (GeneratorType, AsyncGeneratorType))
    if not calls or attempt.codec != "pickle" or is_generator:
        return value
    return Call(operator.getitem, (*calls, value), -1)


def explain(error: BaseException, packages: Packages, shipped: Finder | None) -> None:
    """Add to an exception what the node lacks or has in another version, and the remedy."""
    node = here.host.node
    if isinstance(error, ModuleNotFoundError) and error.name and " on node " not in str(error):
        if (known := packages.get(error.name)) is not None:
            name, wanted = known[0], "==".join(known)
            remedy = (
                f"it lacks the package {name}. Run `pip install {wanted}` there, or give "
                f"packages=[{wanted!r}] to Cluster.ssh"
            )
        else:
            remedy = (
                "install its package there, or give it in packages= of Cluster.ssh. For a source "
                "file of your own, import it in the script and leave ship_code on, or name it in "
                "files="
            )
        error.msg = f"{error} on node {node}: {remedy}"
        error.args = (error.msg,)
    elif isinstance(error, FileNotFoundError) and isinstance(error.filename, str):
        is_absolute = os.path.isabs(error.filename)
        path = shipped.relative_path(error.filename) if shipped and is_absolute else None
        if path is not None:
            error.strerror = f"{error.strerror} on node {node}; tasks have this file as {path!r}"
            error.args = error.errno, error.strerror
        else:
            _note(error, f"on node {node}; data files of the script travel only by files=")
    elif isinstance(error, NotImplementedError):
        explain_foreign_path(error)
    for text in other_versions(packages):
        _note(error, text)


def _note(error: BaseException, text: str) -> None:
    if hasattr(error, "add_note") and text not in getattr(error, "__notes__", ()):  # Python 3.11
        error.add_note(text)
