"""A plain HTTP request to a node."""

from __future__ import annotations

import http.client

Answer = tuple[int, dict[str, str], str]


def ask(
    address: str | None, path: str, method: str = "GET", headers: dict[str, str] | None = None
) -> Answer:
    assert address is not None
    connection = http.client.HTTPConnection(address, timeout=20)
    try:
        connection.request(method, path, headers=headers or {})
        answer = connection.getresponse()
        told = {name.lower(): value for name, value in answer.getheaders()}
        return answer.status, told, answer.read().decode()
    finally:
        connection.close()
