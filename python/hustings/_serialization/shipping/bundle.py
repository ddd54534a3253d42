"""The archive in which modules and data files travel: a zip file with a manifest.

All files keep their places relative to each other and to the script's working folder. The same
files always give the same bytes, and so the same name in the cluster. For a launched cluster, the
archive's comment also says where they came from.

Large data files travel beside the archive, as pieces that stay the same values in the cluster when
other files change. Their entries are empty, and have the place of the content as their comment.

The names in a zip file are UTF-8, so files with other paths are percent-encoded, in another folder.
"""

from __future__ import annotations

import io
import json
import os
import re
import shutil
import stat
import sys
import zipfile
from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import asdict, dataclass
from pathlib import Path
from typing import IO
from urllib.parse import quote, unquote

from ... import _core
from ...errors import ConfigError, PayloadTooLargeError

MAX_FILES = 100_000
"""Files and folders in one bundle."""
MAX_BYTES = 2 << 30
"""Their size, unpacked."""

PIECE_BYTES = 1 << 20
"""A data file of this size is a piece by itself, and so are smaller ones together. A client
asks before it sends a value of this size."""

_MANIFEST = "manifest.json"
_TREE = "tree/"
_ENCODED_TREE = "encoded/"
_SURROGATE = re.compile(r"[\ud800-\udfff]")
_SKIPPED = frozenset({".git", "__pycache__"})
_METADATA = ".hustings-metadata"

Modules = Mapping[str, tuple[str, bytes]]
"""Path and source, by name."""
Contents = dict[str, tuple[int, bytes]]
"""Mode and content, by absolute path."""


Place = tuple[int, str, int, int]
"""The index and the name of a piece, and the offset and the size of a file in it."""


@dataclass(frozen=True)
class Manifest:
    """The layout of a bundle, for runners. Paths are relative to its root."""

    modules: dict[str, str]
    """The file of each module."""
    namespaces: dict[str, str]
    """The folder of each package that has no ``__init__.py``."""
    search_path: list[str]
    """The entries of the script's ``sys.path``."""
    folder: str | None
    """The working folder; ``None`` without data files."""
    origin: str | None
    """Where the root is on the script's machine; ``None`` without data files."""


@dataclass(frozen=True)
class Origin:
    """Where the files of a bundle are on the machine of its script."""

    root: str
    folder: str
    """The script's working folder."""
    inode: int
    """The inode of the root folder."""
    newest: str
    newest_ns: int
    """The file that was changed last, and when."""

    def is_here(self) -> bool:
        """Return True if this machine has those very files, and not an earlier copy."""
        # Opening a file makes NFS ask its server.
        with suppress(OSError), open(self.newest, "rb") as file:
            is_current = os.fstat(file.fileno()).st_mtime_ns >= self.newest_ns
            return is_current and os.stat(self.root).st_ino == self.inode
        return False


def _origin_of(root: str, contents: Contents, folder: str) -> Origin:
    inode, times = 0, [(0, "")]
    for path in contents:
        with suppress(OSError):
            inode = inode or os.stat(root).st_ino
            times.append((os.stat(path).st_mtime_ns, path))
    newest_ns, newest = max(times)
    return Origin(root, folder or os.getcwd(), inode, newest, newest_ns)


class DataFiles:
    """The contents of ``files=``, as they were when this object was made."""

    def __init__(self, given: object) -> None:
        """Raises ``ConfigError`` for a file that cannot be read, and beyond the limits."""
        paths = [given] if isinstance(given, (str, os.PathLike)) else given
        if not isinstance(paths, Sequence) or not all(_is_path(path) for path in paths):
            raise ConfigError(f"files={given!r}: give a list of paths of files and folders")
        self.folder = os.getcwd() if paths else ""
        self.contents: Contents = {}
        size = 0
        try:
            found = {}
            for path in paths:
                for name, status in _walk(os.path.abspath(os.path.expanduser(path)), frozenset()):
                    if name not in found:
                        found[name] = status.st_mode
                        size += 0 if stat.S_ISDIR(status.st_mode) else status.st_size
                        _check_limits(f"files: with {os.fspath(path)}", len(found), size)
            for name, mode in found.items():
                self.contents[name] = mode, b"" if stat.S_ISDIR(mode) else Path(name).read_bytes()
        except OSError as error:
            raise ConfigError(f"files: {error.filename}: {error.strerror}") from None

    def pieces(self) -> list[dict[str, bytes]]:
        """Return the files of each piece. Sources stay in the archive, since they change often."""
        files = {k: x for k, (_, x) in sorted(self.contents.items()) if x and not k.endswith(".py")}
        large = [path for path, content in files.items() if len(content) >= PIECE_BYTES]
        large.sort(key=lambda path: -len(files[path]))
        pieces = [{path: files.pop(path)} for path in large[: _core.MAX_BUNDLE_DATA - 1]]
        return [*pieces, files] if sum(map(len, files.values())) >= PIECE_BYTES else pieces


def _is_path(value: object) -> bool:
    return (
        isinstance(value, (str, os.PathLike)) and isinstance(os.fspath(value), str) and value != ""
    )


def _walk(path: str, above: frozenset[tuple[int, int]]) -> Iterator[tuple[str, os.stat_result]]:
    """Yield a file, or a folder with all that is in it. Follows links, except in a circle."""
    status = os.stat(path)
    identity = status.st_dev, status.st_ino
    if stat.S_ISREG(status.st_mode):
        yield path, status
    elif not stat.S_ISDIR(status.st_mode):
        raise ConfigError(f"files: {path} is neither a file nor a folder")
    elif identity not in above:
        yield path, status
        for name in os.listdir(path):
            if name not in _SKIPPED:
                yield from _walk(os.path.join(path, name), above | {identity})


def _check_limits(what: str, count: int, size: int) -> None:
    if count > MAX_FILES or size > MAX_BYTES:
        raise PayloadTooLargeError(
            f"{what} there are more than {MAX_FILES} files or {MAX_BYTES} bytes to send, the "
            "limit; name fewer, or put them on storage that the nodes can read"
        )


def pack(
    modules: Modules,
    data: DataFiles,
    of_packages: tuple[Contents, dict[str, bytes]] | None,
    places: Mapping[str, Place],
) -> memoryview:
    """Return the archive. ``of_packages``: their data and metadata, for a launched cluster.
    ``places``: of the files that travel in pieces."""
    package_data, metadata = of_packages or ({}, {})
    sources = {path: (stat.S_IFREG, source) for path, source in modules.values()}
    contents = package_data | data.contents | sources
    _check_limits("with the modules", len(contents), sum(len(x) for _, x in contents.values()))
    namespaces = dict(_namespaces(modules))
    code = [path for path in contents if path.endswith(".py")]
    entries = dict.fromkeys(os.path.abspath(entry) for entry in sys.path if isinstance(entry, str))
    search_path = [x for x in entries if any(path.startswith(os.path.join(x, "")) for path in code)]
    folders = [*map(os.path.dirname, contents), *namespaces.values(), *search_path]
    try:
        root = os.path.commonpath([*folders, data.folder] if data.folder else folders)
    except ValueError:
        raise ConfigError("they are on several drives; put them on one") from None

    origin = of_packages and _origin_of(root, contents, data.folder)
    if metadata:
        search_path.append(folder := os.path.join(root, _METADATA))
        contents |= {os.path.join(folder, name): (stat.S_IFREG, x) for name, x in metadata.items()}

    def relative(path: str) -> str:
        return os.path.relpath(path, root).replace(os.sep, "/")

    manifest = Manifest(
        modules={name: relative(path) for name, (path, _) in modules.items()},
        namespaces={name: relative(path) for name, path in namespaces.items()},
        search_path=[relative(path) for path in search_path],
        folder=relative(data.folder) if data.folder else None,
        origin=root if data.folder else None,
    )
    file = io.BytesIO()
    with zipfile.ZipFile(file, "w") as archive:
        archive.comment = json.dumps(asdict(origin)).encode() if origin else b""
        archive.writestr(zipfile.ZipInfo(_MANIFEST), json.dumps(asdict(manifest), sort_keys=True))
        for path, (mode, content) in sorted(contents.items()):
            ending = "/" if stat.S_ISDIR(mode) else ""
            entry = zipfile.ZipInfo(_entry_name(relative(path)) + ending)
            entry.external_attr = (mode & stat.S_IXUSR) << 16
            if path in places:
                entry.comment, content = json.dumps(places[path]).encode(), b""
            # Data may be large, and compressing it would take longer than sending it.
            how = zipfile.ZIP_DEFLATED if path in sources else zipfile.ZIP_STORED
            archive.writestr(entry, content, how)
    return file.getbuffer()


def package_folders(modules: Modules) -> set[str]:
    """Return the folders of the packages that hold these modules."""
    packages = (x for name, (x, _) in modules.items() if "." in name or x.endswith("__init__.py"))
    return set(map(os.path.dirname, packages))


def _namespaces(modules: Modules) -> Iterator[tuple[str, str]]:
    for module, (path, _) in modules.items():
        name, folder = module, os.path.dirname(path)
        if os.path.basename(path) == "__init__.py":
            folder = os.path.dirname(folder)
        while (name := name.rpartition(".")[0]) and name not in modules:
            yield name, folder
            folder = os.path.dirname(folder)


class _Reader(io.RawIOBase):
    """A buffer as a file. ``BytesIO`` would copy it."""

    def __init__(self, content: memoryview) -> None:
        self._content, self._at = content, 0

    def readable(self) -> bool:
        return True

    def seekable(self) -> bool:
        return True

    def seek(self, offset: int, whence: int = os.SEEK_SET) -> int:
        self._at = max(0, offset + (0, self._at, len(self._content))[whence])
        return self._at

    def readinto(self, buffer: memoryview) -> int:  # type: ignore[override]
        piece = self._content[self._at : self._at + len(buffer)]
        buffer[: len(piece)] = piece
        self._at += len(piece)
        return len(piece)


class Bundle:
    """An archive that a node has received."""

    def __init__(self, content: memoryview, pieces: Sequence[memoryview] = ()) -> None:
        """Only :meth:`unpack` needs the pieces. Raises ``ValueError`` if a path leads outside, or
        the archive is beyond the limits."""
        self._pieces = pieces
        file: IO[bytes] = io.BufferedReader(_Reader(content))
        self._archive = zipfile.ZipFile(file)
        entries = self._archive.infolist()
        self._entries = [entry for entry in entries if entry.filename != _MANIFEST]
        # `zipfile` returns no more of an entry than this size.
        size = sum(map(_size_of, self._entries))
        size = max(size, self._archive.getinfo(_MANIFEST).file_size)
        _check_limits("in the files of the task", len(self._entries), size)
        self.manifest = found = Manifest(**json.loads(self._archive.read(_MANIFEST)))
        paths = [*found.modules.values(), *found.namespaces.values(), *found.search_path]
        comment = self._archive.comment
        self.origin = Origin(**json.loads(comment)) if comment else None
        paths += [self.origin.root.lstrip("/")] if self.origin else []
        for path in [*paths, found.folder or "", *map(_path_of, self._entries)]:
            if os.path.isabs(path) or ".." in path.split("/"):
                raise ValueError(f"the files of the task have the path {path!r}, outside of them")

    def source_of(self, module: str) -> bytes:
        """Return the source of one of its modules."""
        return self._archive.read(_entry_name(self.manifest.modules[module]))

    def sizes(self) -> dict[str, int]:
        """Return the size of each file, by its path."""
        return {_path_of(entry): _size_of(entry) for entry in self._entries if not entry.is_dir()}

    def unpack(self, root: Path, time: int) -> None:
        """Write its files and folders below ``root``, and make no links. The files get this time of
        modification; one that has it already is left alone."""
        (root / (self.manifest.folder or "")).mkdir(parents=True, exist_ok=True)
        for entry in self._entries:
            path = root / _path_of(entry)
            (path if entry.is_dir() else path.parent).mkdir(parents=True, exist_ok=True)
            if entry.is_dir():
                continue
            with suppress(FileNotFoundError):
                found = path.lstat()
                if (found.st_size, found.st_mtime) == (_size_of(entry), time):
                    continue
            # Tasks of other clients may be reading the file.
            fresh = path.with_name(f".{os.urandom(8).hex()}")
            with self._open(entry) as source, fresh.open("xb") as target:
                shutil.copyfileobj(source, target, 1 << 20)
            if entry.external_attr >> 16 & stat.S_IXUSR:
                fresh.chmod(0o700)
            os.utime(fresh, (time, time))
            fresh.replace(path)

    def _open(self, entry: zipfile.ZipInfo) -> IO[bytes]:
        if not entry.comment:
            return self._archive.open(entry)
        index, _, offset, size = json.loads(entry.comment)
        return io.BufferedReader(_Reader(self._pieces[index][offset : offset + size]))


def _size_of(entry: zipfile.ZipInfo) -> int:
    return max(0, int(json.loads(entry.comment)[3])) if entry.comment else entry.file_size


def _entry_name(path: str) -> str:
    if _SURROGATE.search(path):
        return _ENCODED_TREE + quote(path, errors="surrogatepass")
    return _TREE + path


def _path_of(entry: zipfile.ZipInfo) -> str:
    if entry.filename.startswith(_ENCODED_TREE):
        return unquote(entry.filename.removeprefix(_ENCODED_TREE), errors="surrogatepass")
    return entry.filename.removeprefix(_TREE)
