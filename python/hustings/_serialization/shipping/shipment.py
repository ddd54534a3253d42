"""Sends the bundle and the versions of the script's packages with the tasks of a connection."""

from __future__ import annotations

import copy
import dataclasses
import sys
import threading
import warnings
from collections.abc import Callable
from contextlib import suppress
from typing import Any

from ... import _core
from ..._base.warning import warn
from ...errors import ConfigError, HustingsError, HustingsWarning, PayloadTooLargeError
from ..portable import PortableFunction
from ..unpickling import PROCESS
from . import bundle, packages
from .package_files import PackageFiles, metadata_of
from .sources import ScriptSources

_STATUS_TIMEOUT_S = 1.0


class Shipment:
    """The code and data of this script for one connection."""

    def __init__(self, files: object, *, ship_code: bool, has_script: bool = False) -> None:
        """Reads the files. With ``has_script``, as for a launched cluster, nodes import the
        script although they lack its file, and packages have their data. Raises ``ConfigError``."""
        self._data = bundle.DataFiles(files)
        self.sources = ScriptSources(warns=True) if ship_code else None
        self._has_script = has_script and ship_code
        self._package_files = PackageFiles() if has_script else None
        self.has_shared_files = False
        """Nodes read the script's file system, so they miss no file that stays here."""
        self._lock = threading.RLock()
        self._packed = -1
        """The version of the sources in ``_part``."""
        self._part: list[_core.SharedPart] | None = None
        self._pieces: list[_core.SharedPart] = []
        self._places: dict[str, bundle.Place] = {}
        spec = vars(sys.modules["__main__"]).get("__spec__")
        if self.sources is not None and has_script and spec is not None:
            # Started by `python -m`. Children of `multiprocessing` import it by that name.
            self.sources.add_script(spec.name)

    def note(self, fn: Callable[..., Any] | None) -> None:
        """Add the modules that a function imports, and the others of a notebook."""
        if self.sources is not None:
            self.sources.note(fn)

    def send_again(self) -> None:
        """Forget the bundle of an earlier client."""
        self._lock, self._part, self._packed = threading.RLock(), None, -1
        self._pieces, self._places = [], {}

    def read_again(self) -> None:
        """Take over the edits of all modules but the reloaded ones, which functions carry."""
        if self.sources is not None:
            self.sources.read_again()
            if self._package_files is not None:
                with self._lock:
                    self._package_files, self._packed = PackageFiles(), -1

    def part_at(self, client: _core.Client) -> list[_core.SharedPart] | None:
        """Return the pieces and the archive for the next task; ``None`` if it needs none."""
        version = 0 if self.sources is None else self.sources.update()
        if self._packed < version:
            with self._lock:
                if self._packed < version:
                    self._part, self._packed = self._send(client), version
        return self._part

    def _send(self, client: _core.Client) -> list[_core.SharedPart] | None:
        modules = {} if self.sources is None else self.sources.modules()
        if not modules and not self._data.contents:
            return None
        status = None
        with suppress(HustingsError):  # no node answers
            status = client.status(None, _STATUS_TIMEOUT_S)
        try:
            if status is not None and not status["allow_pickle"]:
                return None  # it refuses all tasks that could use them
            if not self._pieces:
                self._make_pieces(client)
            content = bundle.pack(modules, self._data, self._of_packages(modules), self._places)
            is_led = status is not None and status["leader_ready"]
            # Otherwise the first tasks would be refused and sent again, behind later ones.
            try:
                for piece in self._pieces if is_led else ():
                    client.put_part(piece)
                if is_led:
                    return [*self._pieces, client.share(content, {})]
            except PayloadTooLargeError:
                raise
            except HustingsError:
                pass
            return [*self._pieces, client.share_later(content)]
        except (ConfigError, PayloadTooLargeError) as error:
            if self._data.contents:
                raise type(error)(f"files= cannot be sent: {error}") from None
            text = (
                f"nodes use their own copies of the script's modules, which cannot be sent: {error}"
            )
            warnings.warn(f"{text}. ship_code=False turns this off", HustingsWarning, stacklevel=2)
            return None

    def _make_pieces(self, client: _core.Client) -> None:
        pieces, places = [], {}
        for index, files in enumerate(self._data.pieces()):
            pieces.append(client.share_later(b"".join(files.values()), has_files=True))
            offset = 0
            for path, content in files.items():
                places[path] = index, pieces[-1].name, offset, len(content)
                offset += len(content)
        self._pieces, self._places = pieces, places

    def _of_packages(
        self, modules: bundle.Modules
    ) -> tuple[bundle.Contents, dict[str, bytes]] | None:
        if self._package_files is None:
            return None
        omitted = self._package_files.add(modules, self._data.contents)
        if omitted and (self._data.contents or not self.has_shared_files):
            warn(omitted)
        metadata = metadata_of(modules)
        if self.has_shared_files and not self._data.contents:
            # Modules may load the real files at their import, so each run needs its own runners.
            metadata["process"] = PROCESS.encode()
        return self._package_files.contents, metadata

    def describer(self) -> Callable[[PortableFunction], PortableFunction]:
        """Return what adds the script's packages to a function."""
        return self._describe

    def _describe(self, function: PortableFunction) -> PortableFunction:
        """Return a copy of the function with what its node should know of this script."""
        described = copy.copy(function)
        described.packages = packages.imported_packages()
        if self._has_script and function.script is not None:
            described.script = dataclasses.replace(function.script, is_shipped=True)
        return described
