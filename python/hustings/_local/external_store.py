"""Removes the values of a cluster from its external store, once its log is gone."""

from __future__ import annotations

import contextlib
import os

from .. import _core
from .._base.warning import say
from ..errors import HustingsError


def find_part(client: _core.Client) -> tuple[str, str]:
    """Return the store and the id of a running cluster."""
    status = client.wait_leader(60.0)
    return status["external_store"], status["cluster_id"]


def erase(url: str, cluster: str) -> None:
    """Delete the values, or say where they stay."""
    try:
        _core.erase_values(url, int(cluster, 16))
    except HustingsError as error:
        say(f"the cluster has ended; delete {url.rstrip('/')}/{cluster} yourself ({error})")
    with contextlib.suppress(OSError):  # it is no folder, or has other files
        os.rmdir(os.path.join(url, cluster))
