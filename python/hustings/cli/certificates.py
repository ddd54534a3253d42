"""Performs ``hustings certs ...``."""

from __future__ import annotations

import io
import sys
from argparse import Namespace
from datetime import datetime
from typing import Any

from .. import certs
from .._platform import files
from ..errors import ConfigError
from . import terminal

Told = tuple[Any, str]
"""A command's output: the value for ``--json``, and the plain text."""


def run(arguments: Namespace) -> int:
    """Perform the command that ``arguments.what`` names."""
    told, text = _COMMANDS.get(arguments.what, _issue)(arguments)
    return terminal.answer(arguments, told, text)


def show_date(at: datetime) -> str:
    """Format a time in UTC as nodes do in their messages."""
    return f"{at:%Y-%m-%d %H:%M} UTC"


def _init(arguments: Namespace) -> Told:
    folder = arguments.folder
    cluster, fingerprint = certs.create_authority(folder)
    return {"cluster": cluster, "fingerprint": fingerprint, "folder": folder}, (
        f"authority of cluster {cluster} in {folder}\nfingerprint {fingerprint}\n"
        f"keep {folder}/ca.key secret: it can issue certificates for any role"
    )


def _show(arguments: Namespace) -> Told:
    holder, end = certs.read(arguments.folder), certs.expiry(arguments.folder)
    text = f"{holder.role} {holder.name} of cluster {holder.cluster}\nexpires {show_date(end)}"
    return {**holder._asdict(), "expires_at": end.timestamp()}, text


def _issue(arguments: Namespace) -> Told:
    role, hosts = ("peer", arguments.hosts) if arguments.what == "node" else (arguments.what, [])
    out = arguments.out
    uri = certs.issue(
        role, arguments.name, ca=arguments.ca, out=out, hosts=hosts, days=arguments.days
    )
    return {"identity": uri, "folder": out}, f"{uri} in {out}"


def _protect_output() -> None:
    """The shell creates the file of ``> token`` with a mode that lets all users read it."""
    try:
        files.make_private(sys.stdout.fileno())
    except io.UnsupportedOperation:
        pass  # the output goes to memory
    except OSError as error:
        raise ConfigError(
            f"the output is a file that cannot get mode 600 ({error.strerror}); write the token "
            "to a file of your own"
        ) from None


def _token(arguments: Namespace) -> Told:
    _protect_output()
    options = {name: getattr(arguments, name) for name in ("ca", "at", "hosts", "days", "ttl")}
    token = certs.create_token(arguments.name, **options)
    return {"token": token}, token


def _worker_token(arguments: Namespace) -> Told:
    _protect_output()
    options = {name: getattr(arguments, name) for name in ("ca", "at", "ttl", "lasts")}
    token = certs.create_worker_token(**options)
    return {"token": token, "id": token.split("-")[2]}, token


def _tokens(arguments: Namespace) -> Told:
    listed = certs.worker_tokens(arguments.ca).items()
    lines = [f"{token}  admits until {show_date(end)}" for token, end in listed]
    told = [{"id": token, "admits_until": end.timestamp()} for token, end in listed]
    return told, "\n".join(lines) or "no tokens of workers"


def _revoke(arguments: Namespace) -> Told:
    certs.revoke(arguments.token, ca=arguments.ca)
    return {"revoked": True}, "revoked; its workers end when their certificates expire"


_COMMANDS = {
    "init": _init,
    "show": _show,
    "token": _token,
    "worker-token": _worker_token,
    "tokens": _tokens,
    "revoke": _revoke,
}
