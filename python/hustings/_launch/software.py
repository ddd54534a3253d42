"""Gets hustings and the user's packages onto a host."""

from __future__ import annotations

import functools
import importlib
import io
import os
import tarfile
import threading
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any

from .. import _core
from .._inspect.names import is_one_line
from .._platform import NEEDED_PACKAGES
from ..errors import ConfigError
from .host_agent import HostError, this_platform
from .ssh_session import Session

INSTALL_S = 3_600.0
"""How long one host may take for a copy or for pip."""


def check_packages(field: str, packages: object) -> list[str]:
    """Return requirements as pip takes them, and wheels by their absolute paths."""
    given = [packages] if isinstance(packages, (str, os.PathLike)) else packages
    if not isinstance(given, Sequence) or not all(isinstance(x, (str, os.PathLike)) for x in given):
        raise ConfigError(f"{field}={packages!r}: give a list such as ['numpy==2.1.0']")
    checked = []
    for text in map(os.fspath, given):
        if not text.strip() or text.strip().startswith("-") or not is_one_line(text):
            raise ConfigError(f"{field}: {text!r} is neither a requirement nor the path of a wheel")
        if _is_wheel(text) and not os.path.isfile(text):
            raise ConfigError(f"{field}: there is no file {text}")
        checked.append(os.path.abspath(text) if _is_wheel(text) else text)
    return checked


def wheel_contents(packages: Sequence[str]) -> list[str]:
    """Return a fingerprint of each local wheel among checked packages."""
    return [str(_core.fingerprint(b"\0" + Path(x).read_bytes())) for x in packages if _is_wheel(x)]


def _is_wheel(text: str) -> bool:
    return text.endswith(".whl") and "://" not in text


def _own_files() -> dict[str, Path]:
    """Return the files of hustings and its dependencies, by their names in ``site-packages``."""
    found = {}
    extension = Path(_core.__file__)
    needed = map(importlib.import_module, NEEDED_PACKAGES)
    others = [Path(str(module.__file__)).parent for module in needed]
    for package in (extension.parent, extension.parent.with_suffix(".libs"), *others):
        for path in sorted(package.rglob("*")):
            is_spare = "__pycache__" in path.parts or (
                path.match("_core*.so") and path != extension
            )
            if path.is_file() and not is_spare:
                found[str(path.relative_to(package.parent))] = path
    return found


class Software:
    """The software for the nodes of one cluster. Hosts keep each installation under its hash."""

    def __init__(self, lists: dict[str, list[str]], timeout: float) -> None:
        """``lists``: the lines of ``requirements`` and ``constraints``."""
        self._lists, self._timeout = lists if "requirements" in lists else {}, timeout
        self._lock = threading.Lock()

    def provide(self, session: Session, platform: str, options: Mapping[str, Any]) -> list[str]:
        """Install what the host lacks, and return its entries for ``PYTHONPATH``."""
        env = options["env"] or {}
        path = self._provide_hustings(session, platform, options["wheel"], env)
        if options["packages"] or self._lists:
            try:
                path.append(self._install(session, options["packages"], self._lists, env))
            except HostError as error:
                what = "requirements" if self._lists else "packages"
                raise HostError(f"{what}= cannot be installed: {error}") from None
        return path

    def _provide_hustings(
        self, session: Session, platform: str, wheel: str | None, env: dict[str, str]
    ) -> list[str]:
        problem = f"it is {platform}, and this machine is {this_platform()}"
        if platform == this_platform():
            try:
                return [self._copy(session)]
            except HostError as error:
                problem = f"the copy from this machine does not work: {error}"
        try:
            path = [] if wheel is None else [self._install(session, [wheel], {}, env)]
            session.ask("check", self._timeout, path=path)
        except HostError as error:
            remedy = "install this release of hustings there, or give a wheel= for it"
            raise HostError(f"{problem}; {remedy} ({error})") from None
        return path

    def _copy(self, session: Session) -> str:
        with self._lock:
            key = self._key
        if found := session.ask("find", self._timeout, key=key):
            return str(found)
        with self._lock:
            archive = self._archive
        return str(session.ask("unpack", INSTALL_S, archive, key=key))

    @functools.cached_property
    def _key(self) -> list[str]:
        files = (name.encode() + b"\0" + path.read_bytes() for name, path in _own_files().items())
        return ["copy", *(str(_core.fingerprint(file)) for file in files)]

    @functools.cached_property
    def _archive(self) -> bytes:
        file = io.BytesIO()
        with tarfile.open(fileobj=file, mode="w:gz", compresslevel=1, dereference=True) as archive:
            for name, path in _own_files().items():
                archive.add(path, name)
        return file.getvalue()

    def _install(
        self,
        session: Session,
        packages: list[str],
        lists: dict[str, list[str]],
        env: dict[str, str],
    ) -> str:
        wheels = {Path(x).name: Path(x).read_bytes() for x in packages if _is_wheel(x)}
        named = [x for x in packages if not _is_wheel(x)]
        key = ["install", *named, *wheel_contents(packages), repr(lists)]
        if found := session.ask("find", self._timeout, key=key):
            return str(found)
        sizes = [(name, len(content)) for name, content in wheels.items()]
        content = b"".join(wheels.values())
        wanted = {"packages": named, "wheels": sizes, "lists": lists, "env": env}
        return str(session.ask("install", INSTALL_S, content, key=key, **wanted))
