"""Prepares the parts of a new ``Cluster``: its name, its client and its shipment."""

from __future__ import annotations

import itertools
import os
import threading
from collections.abc import Sequence
from typing import TYPE_CHECKING

from .. import _core
from .._client import current
from .._client.registry import reporting_wait
from ..certs import check_folder
from ..errors import ConfigError, NoQuorumError

if TYPE_CHECKING:
    from .._serialization.shipping.shipment import Shipment


def claim_name(name: str, *, is_default: bool) -> str:
    """Close the cluster of this name, and return the name. A default name gets a number instead if
    a cluster in use has it."""
    me = threading.get_ident()
    with current.lock:
        used = {x.name for x in current.open_clusters.values() if x._entries or x._thread != me}
        if is_default and name in used:
            name = next(x for i in itertools.count(2) if (x := f"{name}-{i}") not in used)
        namesake = current.open_clusters.get(name)
    if namesake is not None:
        namesake.close()
    return name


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
