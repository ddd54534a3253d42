"""Makes the options of a login count for its jump hosts too. OpenSSH passes only ``-F`` on."""

from __future__ import annotations

import re
import subprocess
from collections.abc import Sequence
from pathlib import Path

from .._platform.files import TemporaryPath

_QUERY_S = 30.0
_READ = re.compile(r"^debug1: Reading configuration data (.+)$", re.MULTILINE)


def configuration_for(words: Sequence[str], host: str, ours: Sequence[str]) -> TemporaryPath | None:
    """Return a file with the options ``ours``, as ``words`` may have overridden them, and then the
    configuration that ssh would read. ``None`` if the host has no jump host."""
    try:
        asked = subprocess.run(
            [*words, "-G", "-v", "--", host],
            stdin=subprocess.DEVNULL,
            capture_output=True,
            timeout=_QUERY_S,
            errors="surrogateescape",
            check=False,
        )
    except subprocess.TimeoutExpired:
        return None
    values = dict(line.partition(" ")[::2] for line in asked.stdout.splitlines())
    # With `-E` or `-y` the list goes elsewhere.
    if "proxyjump" not in values or not (read := list(dict.fromkeys(_READ.findall(asked.stderr)))):
        return None
    pairs = (option.split("=") for option in ours)
    texts = ["\n".join(f"{name} {values.get(name.lower(), x)}" for name, x in pairs).encode()]
    # The others are included by these. They are copied, since `Include` refuses a file that a group
    # may write, which `-F` does not.
    roots = [read[0], *(x for x in read[1:] if x.endswith("/ssh/ssh_config"))]
    return TemporaryPath(b"\nHost *\n".join(texts + [Path(x).read_bytes() for x in roots]))
