"""Certificates of a cluster over several machines: made here, read by nodes and scripts.

::

    authority (ca.pem, ca.key)  --issues-->  a folder for each node, script and operator:
                                             ca.pem, cert.pem, key.pem   (tls=DIR, --tls DIR)

The authority's key can admit anybody, so in production it stays where certificates are issued.
For a lab, copy the authority's folder to each computer and give that as ``tls``: each node and
script then issues its own certificate in memory, and scripts are admins.
"""

from __future__ import annotations

import os
from collections.abc import Sequence
from datetime import datetime, timezone
from pathlib import Path
from typing import NamedTuple, TypeAlias

from . import _core
from ._base.durations import Duration, as_seconds
from .errors import AuthError, ConfigError

DAYS = 365
"""How long a certificate lasts unless told otherwise."""
CERT = "cert.pem"
ENVIRONMENT = "HUSTINGS_TLS"
_LONGEST_S = 3_650 * 86_400
_SHORTEST_S = 5

AnyPath: TypeAlias = "str | os.PathLike[str]"


class Holder(NamedTuple):
    """Who a certificate is for."""

    cluster: str
    role: str
    name: str


def check_folder(value: object, field: str = "tls") -> str | None:
    """The folder of a certificate: as given, else HUSTINGS_TLS, else ``None``: no TLS.

    Example:
        >>> from hustings.certs import check_folder
        >>> check_folder("tls/a")
        'tls/a'
    """
    value = os.environ.get(ENVIRONMENT) or None if value is None else value
    if value is None:
        return None
    if not isinstance(value, (str, os.PathLike)) or not os.fspath(value):
        files = f"ca.pem, {CERT}, key.pem"
        raise ConfigError(f"{field}={value!r}: give the path of a folder with {files}, or ca.key")
    return os.path.expanduser(str(os.fspath(value)))


def create_authority(folder: AnyPath) -> tuple[str, str]:
    """Makes the authority of a new cluster in ``folder``; returns the cluster's id and the
    authority's fingerprint.

    Example:
        >>> import tempfile
        >>> from pathlib import Path
        >>> from hustings import certs
        >>> with tempfile.TemporaryDirectory() as place:
        ...     cluster, fingerprint = certs.create_authority(Path(place) / "ca")
        >>> len(cluster), len(fingerprint)
        (32, 64)

    Raises:
        TlsConfigError: there is one already, or the folder cannot be written.
    """
    return _core.certs_init(folder)


def issue(
    role: str,
    name: str,
    *,
    ca: AnyPath,
    out: AnyPath,
    hosts: Sequence[str] = (),
    days: int = DAYS,
) -> str:
    """Issues a certificate into the folder ``out``; returns the identity in it. Called again with
    the same ``out`` it renews: whoever uses the folder takes the new one within a second.

    Args:
        role: ``"peer"`` for a node, ``"client"`` for a script, ``"admin"`` for an operator.
        name: A node's name in the cluster; for others, a word for people.
        ca: The authority's folder.
        out: Where ca.pem, cert.pem and key.pem go.
        hosts: A node's addresses, without ports. Only other gRPC clients check them.
        days: How long it lasts.

    Example:
        >>> import tempfile
        >>> from pathlib import Path
        >>> from hustings import certs
        >>> with tempfile.TemporaryDirectory() as place:
        ...     ca, out = Path(place) / "ca", Path(place) / "a"
        ...     _ = certs.create_authority(ca)
        ...     _ = certs.issue("peer", "a", ca=ca, out=out, hosts=["10.0.0.1"])
        ...     certs.read(out)[1:]
        ('peer', 'a')

    Raises:
        ConfigError: a name, host or number of days that cannot be.
        TlsConfigError: the authority cannot be used, or the folder not be written.
    """
    return _core.certs_issue(ca, out, role, name, list(hosts), days)


def _whole_seconds(field: str, value: Duration) -> int:
    seconds = as_seconds(field, value)
    if not _SHORTEST_S <= seconds <= _LONGEST_S:
        raise ConfigError(f"{field}={value!r}: give a time from {_SHORTEST_S} s to 10 years")
    return round(seconds)


def create_token(
    name: str,
    *,
    ca: AnyPath,
    at: str,
    hosts: Sequence[str] = (),
    days: int = DAYS,
    ttl: Duration = "15m",
) -> str:
    """A token by which one node of that name gets its certificate: once, within ``ttl``, at the
    node that admits (``hustings node --admit``) at ``at``.

    Example:
        >>> import tempfile
        >>> from pathlib import Path
        >>> from hustings import certs
        >>> with tempfile.TemporaryDirectory() as place:
        ...     ca = Path(place) / "ca"
        ...     _ = certs.create_authority(ca)
        ...     token = certs.create_token("e", ca=ca, at="10.0.0.1:7401", hosts=["10.0.0.5"])
        >>> token.partition("@")[2]
        '10.0.0.1:7401'

    Raises:
        TlsConfigError: the authority cannot be used, or too many tokens wait to be used.
    """
    return f"{_core.certs_token(ca, name, list(hosts), days, _whole_seconds('ttl', ttl))}@{at}"


def create_worker_token(
    *, ca: AnyPath, at: str, ttl: Duration = "24h", lasts: Duration = "1h"
) -> str:
    """Return a token by which any number of nodes get a certificate of the role ``worker``.

    Args:
        ca: The authority's folder.
        at: Where a node admits: its ``--admit``.
        ttl: How long the token admits new workers. Those that run renew until it is revoked.
        lasts: How long each certificate is valid. A worker ends at most so long after the token
            is revoked, and outlasts half of this time without the authority.
    """
    token = _core.certs_worker_token(ca, _whole_seconds("lasts", lasts), _whole_seconds("ttl", ttl))
    return f"{token}@{at}"


def worker_tokens(ca: AnyPath) -> dict[str, datetime]:
    """Return the ids of the tokens of workers that are not revoked, with the end of admission."""
    return {
        token: datetime.fromtimestamp(end, timezone.utc) for token, end in _core.certs_tokens(ca)
    }


def revoke(token: str, *, ca: AnyPath) -> None:
    """End admission and renewal with a token of workers, given by its id or whole.

    Raises:
        ConfigError: The authority has no such token.
    """
    _core.certs_revoke(ca, token.strip().removeprefix("hustings-join-").partition("-")[0])


def read(folder: AnyPath) -> Holder:
    """Whose certificate lies in ``folder``; checked as a node would check its own. For the folder
    of an authority, that of the admin which a script would issue to itself.

    Raises:
        TlsConfigError: a file is missing, broken, or readable by others.
        AuthError: the certificate has expired, or is not valid yet.
    """
    return Holder(*_core.certs_read(folder)[:3])


def expiry(folder: AnyPath) -> datetime:
    """Return when the certificate in ``folder`` expires, or its authority's if that is earlier.
    Raises the same errors as :func:`read`."""
    return datetime.fromtimestamp(_core.certs_read(folder)[3], timezone.utc)


def enrol(token: str, out: AnyPath, name: str | None = None) -> Holder:
    """Gets a certificate for a token; ``out`` then holds it. The key is made here and stays here.

    Args:
        token: As it was printed.
        out: Where ca.pem, cert.pem and key.pem go.
        name: The name that the node will have. If the token is for another one it is refused and
            stays good. A worker without a name gets a new one.

    Raises:
        ConfigError: not a token.
        AuthError: the token is wrong, was used, has expired, or is for another cluster.
        NoQuorumError: nobody answers.
    """
    secret, _, address = token.strip().partition("@")
    if not address:
        raise ConfigError("token: it lacks its address (TOKEN@HOST:PORT); take it as printed")
    if (Path(out) / "ca.key").exists():
        raise ConfigError(
            f"{os.fspath(out)} holds the authority's key, which a certificate there would hide; "
            "with this folder, a node needs no token. For a token, give another folder"
        )
    _core.certs_enrol(address, secret, out, name or "")
    return read(out)


def holds_certificate(folder: AnyPath) -> bool:
    """Whether there is a certificate in ``folder``."""
    return (Path(folder) / CERT).exists()


def needs_certificate(folder: AnyPath) -> bool:
    """Whether ``folder`` has no certificate, or one that is out of date."""
    try:
        return not holds_certificate(folder) or expiry(folder) <= datetime.now(timezone.utc)
    except AuthError:
        return True


__all__ = [
    "Holder",
    "check_folder",
    "create_authority",
    "create_token",
    "create_worker_token",
    "enrol",
    "expiry",
    "issue",
    "read",
    "revoke",
    "worker_tokens",
]
__dir__ = __all__.copy
