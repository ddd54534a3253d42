"""Makes a requirements file independent of this machine. The host's installer interprets it."""

from __future__ import annotations

import os
import re
from pathlib import Path
from urllib.parse import unquote

from .._base.text_file import read_text
from ..errors import ConfigError

MAX_BYTES = 16 << 20
_INCLUDE = re.compile(r"(-r|--requirement|-c|--constraint)[\s=]*(?!.*://)(.+)")
_LOCAL = re.compile(
    r"(?:(?:-e|--editable)[\s=]*)?(?:[\w.-]+\s*@\s*)?(?:file:(?://)?)?([^:@]+?)(\[.*\])?"
)
_OWN = re.compile(r"(?i)hustings(?![\w.-])|-e\s.*#egg=hustings$")


def read(path: object) -> dict[str, list[str]]:
    """Return the lines of ``requirements`` and ``constraints``, and the paths of local ``wheels``.

    Lines for hustings and for local source folders are dropped, since that code travels anyway.
    """
    if not isinstance(path, (str, os.PathLike)):
        raise ConfigError(f"requirements={path!r}: give the path of a file; packages= takes names")
    found: dict[str, list[str]] = {}
    _read(Path(path).expanduser().resolve(), "requirements", found, set())
    return found


def _read(path: Path, kind: str, found: dict[str, list[str]], seen: set[tuple[Path, str]]) -> None:
    if (path, kind) in seen:
        return
    seen.add((path, kind))
    for raw in read_text(path, MAX_BYTES).replace("\\\n", " ").splitlines():
        line = re.sub(r"(^|\s)#.*", "", raw).strip()
        local = unquote(match[1]) if (match := _LOCAL.fullmatch(line)) else ""
        is_path = "/" in local or local.startswith(".") or line.startswith(("-e", "--editable"))
        if include := _INCLUDE.fullmatch(line):
            inner = "constraints" if include[1] in ("-c", "--constraint") else kind
            _read((path.parent / include[2].strip("'\"")).resolve(), inner, found, seen)
        elif not line or _OWN.match(line) or (is_path and os.path.isdir(local)):
            continue
        elif local.endswith(".whl"):
            found.setdefault("wheels", []).append(local)
        else:
            found.setdefault(kind, []).append(line)
