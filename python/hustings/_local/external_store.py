"""Removes the values of a cluster from its external store, once its log is gone."""

from __future__ import annotations

import contextlib
import os

from .. import _core
from .._base.warning import say
from .._client import interrupts
from ..config import store_folder
from ..errors import HustingsError


def find_part(client: _core.Client) -> tuple[str, str]:
    """Return the store and the id of a running cluster."""
    status = client.wait_leader(60.0)
    return status["external_store"], status["cluster_id"]


def erase(url: str, cluster: str, *, as_node: bool) -> str:
    """Delete the values. Returns why that fails, or an empty text. ``as_node``: a node has used
    the store with this machine and environment. After Ctrl-C it gives up soon."""
    try:
        _core.erase_values(url, int(cluster, 16), as_node, interrupts.find_time_limit())
    except HustingsError as error:
        return str(error)
    with contextlib.suppress(OSError):  # it is no folder, or has other files
        os.rmdir(os.path.join(store_folder(url), cluster))
    return ""


def tell_of_left(url: str, cluster: str, problem: str) -> None:
    """Say where the values stay, if there is a problem."""
    if problem:
        say(f"the cluster has ended; delete {url.rstrip('/')}/{cluster} yourself ({problem})")
