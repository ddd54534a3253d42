"""Runs programs as other users. As a program, reports how each given listener treats its user."""

import contextlib
import http.client
import json
import os
import socket
import subprocess
import sys

import pytest

OWNER, STRANGER = 61_001, 61_002
"""Neither needs an account."""

needs_root = pytest.mark.skipif(
    sys.platform != "linux" or os.geteuid() != 0, reason="privileges: a second user needs root"
)


def as_user(uid, *command):
    """The command for that user, who keeps the right to read this checkout and its Python."""
    reading = "+dac_read_search"
    switch = ["setpriv", f"--reuid={uid}", f"--regid={uid}", "--clear-groups"]
    return [*switch, f"--inh-caps={reading}", f"--ambient-caps={reading}", *map(str, command)]


def run_as(uid, *arguments, **environment):
    """Runs Python as that user."""
    command, environment = as_user(uid, sys.executable, *arguments), os.environ | environment
    return subprocess.run(command, capture_output=True, text=True, timeout=100, env=environment)


def get(address, path):
    """The status and the text of an HTTP answer."""
    with contextlib.closing(http.client.HTTPConnection(address, timeout=30)) as connection:
        connection.request("GET", path)
        answer = connection.getresponse()
        return answer.status, answer.read().decode()


def call(address, method):
    """The status code and the text of a gRPC call with an empty message."""
    import grpc

    with grpc.insecure_channel(address) as channel:
        try:
            channel.unary_unary(method)(b"", timeout=30)
        except grpc.RpcError as error:
            return error.code().name, error.details()
    return "OK", ""


def _first_bytes(address):
    """The beginning of the answer to a request in HTTP/1."""
    host, _, port = address.rpartition(":")
    family = socket.AF_INET if host else socket.AF_UNIX
    with socket.socket(family) as line, contextlib.suppress(ConnectionError, PermissionError):
        line.settimeout(30)
        line.connect((host, int(port)) if host else address.replace("@", "\0", 1))
        line.sendall(b"GET / HTTP/1.1\r\nHost: localhost\r\nAccept: text/html\r\n\r\n")
        return line.recv(4)
    return b""


def treatment(address):
    """What this user gets from the listener at ``HOST:PORT``, or from a Unix socket."""
    first = _first_bytes(address)
    if first == b"HTTP":
        paths = "/", "/events", "/trouble", "/about", "/metrics", "/healthz"
        # The stream of events has no end, so it is asked for only where it is expected to fail.
        if get(address, "/")[0] == 200:
            return "page"
        served = [path for path in paths if get(address, path)[0] == 200]
        return " ".join(served) or "page refused"
    if first.startswith(b"\x15"):
        return "TLS"
    if not first and ":" not in address:
        return "closed"
    methods = {
        "health": "/grpc.health.v1.Health/Check",
        "client": "/hustings.v1.ClientService/Status",
        "peer": "/hustings.v1.PeerService/Meet",
        "blobs": "/hustings.v1.BlobService/Get",
        "relay": "/hustings.v1.RelayService/Tunnel",
        "reflection": "/grpc.reflection.v1.ServerReflection/ServerReflectionInfo",
    }
    codes = {name: call(address, method)[0] for name, method in methods.items()}
    if set(codes.values()) == {"UNAVAILABLE"}:
        return "closed"
    return " ".join(name for name, code in codes.items() if code != "PERMISSION_DENIED")


if __name__ == "__main__":
    print(json.dumps([treatment(address) for address in sys.argv[1:]]))
