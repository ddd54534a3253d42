"""The data directory that ``hustings node`` has in the state folder."""

from __future__ import annotations

import contextlib
import re
from collections.abc import Iterator
from pathlib import Path

from .._launch.claims import Claim, ClaimedError
from .._launch.records import OTHER_PLACES, state_dir, voters_dir
from .._local.kept_data import voter_dir
from ..errors import ConfigError, DataDirLockedError


def default_dir(listen: str, name: str | None) -> str:
    """Return the data directory of a voter that was given none."""
    listen = re.sub("^localhost:", "127.0.0.1:", listen)
    # Port 0 does not tell the nodes of a host apart.
    is_named = name is not None and listen.endswith(":0")
    try:
        return str(voter_dir(voters_dir(), f"{listen}:{name}" if is_named else listen))
    except ConfigError as error:
        raise ConfigError(f"{error}; or {OTHER_PLACES}") from None


def needs_claim(data_dir: str | None) -> bool:
    """Whether it is one of the state folder, which may be on NFS as homes often are."""
    with contextlib.suppress(ConfigError):  # there is no state folder
        return data_dir is not None and Path(data_dir).absolute().is_relative_to(voters_dir())
    return False


@contextlib.contextmanager
def claimed(data_dir: str) -> Iterator[None]:
    """Keep other processes out of such a directory."""
    folder = Path(data_dir).absolute().parent
    try:
        state_dir().mkdir(mode=0o700, parents=True, exist_ok=True)
        folder.mkdir(mode=0o700, parents=True, exist_ok=True)
        claim = Claim(folder / "claims")
    except ClaimedError as error:
        raise DataDirLockedError(f"{error}; give another --listen, or {OTHER_PLACES}") from None
    except OSError as error:
        raise ConfigError(f"{folder} cannot be written ({error}); {OTHER_PLACES}") from None
    try:
        yield
    finally:
        claim.release()
