"""The record of a cached result's inputs outside of its key, which runners write for scripts."""

from __future__ import annotations

import ast
import functools
import hashlib
import json
import os
import zlib
from collections.abc import Sequence
from typing import Any, NamedTuple

from ..._inspect.names import here
from ..capture.main_guard import as_imported
from ..portable import Script
from ..state.source import Source
from .files import Stamp, digest_of, is_settled
from .parts import brief

MAX_BYTES = 100 << 10
"""Of an encoded record. It must fit the ``SLACK`` of a runner's frames."""
_ENCODER = json.JSONEncoder(separators=(",", ":"))


class File(NamedTuple):
    """A file as a task has found it."""

    stamp: Stamp
    digest: str
    """Empty if it is not known."""
    is_opened: bool
    """By Python code of the task. False if an argument or a global names it, or it is observed."""
    seen_ns: int
    """When its runner first found this version."""
    is_observed: bool = False
    """All that is known is that some process has opened it while the task ran."""

    def differs_from(self, path: str, now: Stamp) -> bool:
        """Compare with the present version. A file that was written again alike does not differ."""
        if now == self.stamp and is_settled(now, self.seen_ns):
            return False
        if self.digest and now.size == self.stamp.size:
            return digest_of(path, now) != self.digest
        return now[:2] != self.stamp[:2]


class Record(NamedTuple):
    """Calls with the same inputs have equal records, which a script checks once."""

    function: str
    files: dict[str, File]
    written: list[str]
    variables: dict[str, list[str]]
    """Digests of the value that was read, and of the one that the runner began with."""
    script: str
    statements: dict[str, str]
    """See ``top_statements``."""
    keyed: Sequence[str] = ()
    """The files of ``depends_on``."""
    folder: str = ""
    """The working folder, which may be a copy of the script's. Empty without files."""
    listed: Sequence[str] = ()
    """Folders and patterns of which the call has read all files."""
    returned: Sequence[tuple[str, File]] = ()
    """Files that the call has written, and that its result names; all if that is ``None``."""

    def encode(self) -> bytes:
        """Return compressed JSON."""
        return _compressed(_ENCODER.encode(self))

    @classmethod
    def decode(cls, encoded: bytes) -> Record:
        """A later release may add fields."""
        function, files, *rest = json.loads(zlib.decompress(encoded))[: len(cls._fields)]
        found = cls(function, {name: _file_of(x) for name, x in files.items()}, *rest)
        return found._replace(returned=[(name, _file_of(x)) for name, x in found.returned])


def _file_of(fields: Sequence[Any]) -> File:
    return File(Stamp(*fields[0]), *fields[1:5])


def _script() -> Script:
    if here.main is not None:
        script: Script = here.main.script
        return script
    # Importing it would double the time of a runner's first cached call.
    from ..capture.script import this_script

    return this_script()


def without_inputs(function: str) -> bytes:
    """Return the encoded record of a call that has used no file and no variable."""
    script = _script()
    return _without_inputs(function, script.source, script.file)


@functools.lru_cache(maxsize=16)
def _without_inputs(function: str, _source: bytes | None, _file: str | None) -> bytes:
    script, statements = top_statements()
    encoded = Record(function, {}, [], {}, script, statements).encode()
    return encoded if script and len(encoded) <= MAX_BYTES else b""


@functools.lru_cache(maxsize=1)
def _compressed(text: str) -> bytes:
    """Most calls have the record of the call before."""
    return zlib.compress(text.encode(), 1)


def variable_digest(name: str, value: str | None) -> str:
    """The value may be a secret, so the digest is short and not reversible."""
    return hashlib.blake2b(ascii((name, value)).encode(), digest_size=3).hexdigest()


def top_statements() -> tuple[str, dict[str, str]]:
    """Return the name of the script, and the statements that runners execute only for their effect.
    Each is given by its digest and its first words, since its values may be secrets."""
    script = _script()
    if script.source is None or script.file is None:
        return "", {}
    return os.path.basename(script.file), _statements_in(script.source, script.file)


@functools.lru_cache(maxsize=8)
def _statements_in(source: bytes, file: str) -> dict[str, str]:
    imported = as_imported(zlib.decompress(source).decode(), file)
    found = () if imported is None else Source(imported.tree).effects()
    return {brief([*map(ast.dump, behind)]): _first_words(x) for x, behind in found}


def _first_words(statement: ast.stmt) -> str:
    match statement:
        case ast.Expr(ast.Call(called)):
            return f"{ast.unparse(called):.60}(...)"
        case ast.Assign([target, *_]) | ast.AugAssign(target) | ast.AnnAssign(target):
            return f"{ast.unparse(target):.60} = ..."
    return f"{type(statement).__name__.lower()} ..."
