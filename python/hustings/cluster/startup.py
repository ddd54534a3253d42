"""Prepares the parts of a new ``Cluster``: its name, its client and its shipment."""

from __future__ import annotations

import itertools
import os
import re
import threading
from collections.abc import Sequence
from typing import TYPE_CHECKING, Any

from .. import _core
from .._client import current
from .._client.registry import reporting_wait
from ..certs import check_folder
from ..errors import ConfigError, NoQuorumError

if TYPE_CHECKING:
    from .._serialization.shipping.shipment import Shipment


def claim_name(name: str, *, is_default: bool, data_dir: str | None = None) -> str:
    """Close the cluster of this name, and return the name. A default name gets a number instead if
    a cluster in use has it."""
    with current.lock:
        clusters = dict(current.open_clusters)
    if is_default:
        name = _choose_default(name, clusters, data_dir)
    if name in clusters:
        clusters[name].close()
    return name


def _choose_default(stem: str, clusters: dict[str, Any], data_dir: str | None) -> str:
    unused = {
        name: cluster
        for name, cluster in clusters.items()
        if re.fullmatch(rf"{stem}(-\d+)?", name)
        and not cluster._entries
        and cluster._thread == threading.get_ident()
    }
    for name, cluster in unused.items():
        if data_dir is not None and cluster._deployment.data_dir == data_dir:
            return name
    for name, cluster in unused.items():
        if cluster._pid != os.getpid() or cluster._shutdown.is_idle():
            return name
    names = itertools.chain([stem], (f"{stem}-{i}" for i in itertools.count(2)))
    return next(name for name in names if name not in clusters)


def parse_addresses(given: Sequence[str]) -> tuple[str, ...]:
    """Return the addresses of ``connect``: those given, or else those in HUSTINGS_CONNECT."""
    if not all(isinstance(address, str) for address in given):
        raise TypeError('connect: give each address as text, e.g. connect(*["host:7400"])')
    given = given or os.environ.get("HUSTINGS_CONNECT", "").replace(",", " ").split()
    if not given:
        raise ConfigError(
            'connect: give at least one address, e.g. "127.0.0.1:7400", or set HUSTINGS_CONNECT'
        )
    return tuple(one for address in given for one in address.split(","))


def open_client(
    addresses: Sequence[str],
    tls: str | os.PathLike[str] | None,
    *,
    allow_pickle: bool,
    timeout: float,
    wait: bool,
) -> _core.Client:
    """Connect to a running cluster."""
    try:
        with reporting_wait(addresses):
            tls = check_folder(tls)
            return _core.Client(
                addresses, allow_pickle=allow_pickle, timeout=timeout, tls=tls, wait=wait
            )
    except NoQuorumError as error:
        raise NoQuorumError(
            f"{error}; does a node run there? Any will do, and several may be named"
        ) from None


def make_shipment(files: object, ship_code: bool, *, has_script: bool) -> Shipment:
    """Return the code and the files that travel with the tasks."""
    from .._serialization.shipping.shipment import Shipment

    return Shipment(files, ship_code=bool(ship_code), has_script=has_script)
