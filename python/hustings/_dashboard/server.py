"""HTTP server for the dashboard of a local cluster.

A node's own dashboard is read-only. This one also runs the actions of ``Controls``, so it listens
only on loopback, and each action requires the secret in its URL."""

from __future__ import annotations

import contextlib
import hmac
import ipaddress
import json
import secrets
import threading
import time
from http import HTTPStatus
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from socketserver import TCPServer
from types import TracebackType
from typing import Any
from urllib.parse import parse_qsl, urlsplit

from .. import _core
from ..errors import BindError, ConfigError, HustingsError
from .controls import Controls
from .feed import QUESTIONS, Feed
from .source import DashboardSource

HOST = "127.0.0.1"
MAX_PORT = 65_535
CONNECTIONS = 64
"""Connections at once; further ones are closed."""
VIEWERS = 16
MAX_BODY_BYTES = 4_096
TELL_EVERY_S = 0.4
READ_EVERY_S = 1.0
"""Interval at which events are fetched while there are no viewers."""
SLOW_S = 20.0
"""A viewer is disconnected if one message takes longer; so is a request that does not come."""
SECURITY_HEADERS = {
    "Content-Security-Policy": (
        "default-src 'none'; script-src 'self'; style-src 'self'; connect-src 'self'; "
        "img-src 'self'; base-uri 'none'; form-action 'none'; frame-ancestors 'none'"
    ),
    "X-Content-Type-Options": "nosniff",
    "Referrer-Policy": "no-referrer",
    "Cross-Origin-Resource-Policy": "same-origin",
    "Cross-Origin-Opener-Policy": "same-origin",
    "X-Frame-Options": "DENY",
    "Cache-Control": "no-store",
}
FILES = {
    "/": ("text/html; charset=utf-8", _core.VIEW_DOCUMENT),
    "/view.js": ("text/javascript; charset=utf-8", _core.VIEW_MODULE),
    "/view.css": ("text/css; charset=utf-8", _core.VIEW_STYLE),
    "/icon.svg": ("image/svg+xml", _core.VIEW_ICON),
}


class LivePage:
    """A running dashboard server. As a context manager it stops at the end of the ``with``
    block."""

    def __init__(self, cluster: DashboardSource, port: int, *, buttons: bool) -> None:
        if isinstance(port, bool) or not isinstance(port, int) or not 0 <= port <= MAX_PORT:
            raise ConfigError(f"port={port!r}: give a whole number from 0 to {MAX_PORT}")
        controls = Controls.of(cluster)
        if controls is None:
            raise ConfigError(
                "serve_page: only a local cluster; nodes serve pages of their own with "
                "hustings node --http HOST:PORT"
            )
        self._key = secrets.token_urlsafe(24)
        try:
            self._server = _Server(port, Feed(cluster, controls if buttons else None), self._key)
        except OSError as error:
            raise BindError(f"{HOST}:{port}: {error.strerror or error}") from error
        self.address = f"{HOST}:{self._server.server_port}"
        self._cluster = cluster
        self._ended = threading.Event()
        serving = threading.Thread(
            target=self._server.serve_forever, name="hustings-page", daemon=True
        )
        serving.start()
        threading.Thread(target=self._poll_feed, name="hustings-page-feed", daemon=True).start()

    @property
    def url(self) -> str:
        """The address to open in a browser. Its last part is the secret for the buttons."""
        return f"http://{self.address}/#key={self._key}"

    def close(self) -> None:
        """Ends the page. Safe to call twice."""
        if not self._ended.is_set():
            self._ended.set()
            self._server.ended.set()
            self._server.shutdown()
            self._server.server_close()

    def __enter__(self) -> LivePage:
        return self

    def __exit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        trace: TracebackType | None,
    ) -> None:
        self.close()

    def __repr__(self) -> str:
        # Not the secret: what a script shows may be seen by others.
        return f"LivePage(http://{self.address}/, {'closed' if self._ended.is_set() else 'open'})"

    def _poll_feed(self) -> None:
        """Fetch events while there are no viewers, and stop when the cluster closes."""
        while not self._ended.wait(READ_EVERY_S):
            if not self._cluster._open:
                self.close()
                return
            with contextlib.suppress(HustingsError):
                self._server.feed.read()


class _Server(ThreadingHTTPServer):
    daemon_threads = True
    block_on_close = False
    request_queue_size = CONNECTIONS

    def __init__(self, port: int, feed: Feed, key: str) -> None:
        super().__init__((HOST, port), _Request)
        self.feed, self.key = feed, key
        self.ended = threading.Event()
        self.connections = threading.BoundedSemaphore(CONNECTIONS)
        self.viewers = threading.BoundedSemaphore(VIEWERS)

    def server_bind(self) -> None:
        TCPServer.server_bind(self)  # HTTPServer's own would ask DNS for this machine's name
        self.server_name, self.server_port = HOST, self.server_address[1]

    def process_request(self, request: Any, client_address: Any) -> None:
        if self.connections.acquire(blocking=False):
            super().process_request(request, client_address)
        else:
            self.shutdown_request(request)

    def process_request_thread(self, request: Any, client_address: Any) -> None:
        try:
            super().process_request_thread(request, client_address)
        finally:
            self.connections.release()

    def handle_error(self, request: Any, client_address: Any) -> None:
        """Ignore browsers that disconnect."""


class _Refused(Exception):
    def __init__(self, status: HTTPStatus, why: str) -> None:
        super().__init__(why)
        self.status = status


class _Request(BaseHTTPRequestHandler):
    server: _Server
    timeout = SLOW_S

    def do_GET(self) -> None:
        self._answer(self._get)

    def do_POST(self) -> None:
        self._answer(self._post)

    def log_message(self, format: str, *args: Any) -> None:
        """Do not log requests."""

    def version_string(self) -> str:
        return "hustings"

    def _answer(self, find: Any) -> None:
        try:
            self._check_host()
            kind, body = find()
        except _Refused as refused:
            self._send(refused.status, "text/plain; charset=utf-8", f"{refused}\n")
        except (HustingsError, ValueError, LookupError, OSError) as error:
            self._send(HTTPStatus.CONFLICT, "text/plain; charset=utf-8", f"{error}\n")
        else:
            if kind is not None:
                self._send(HTTPStatus.OK, kind, body)

    def _get(self) -> tuple[str | None, str]:
        if self.headers.get("Sec-Fetch-Site") in ("cross-site", "same-site") and not (
            urlsplit(self.path).path == "/" and self.headers.get("Sec-Fetch-Mode") == "navigate"
        ):
            raise _Refused(HTTPStatus.FORBIDDEN, "pages of other sites may not read this one")
        place = urlsplit(self.path)
        if place.path in FILES:
            return FILES[place.path]
        if place.path == "/events":
            self._stream()
            return None, ""
        if place.path[1:] in QUESTIONS:
            asked = dict(parse_qsl(place.query, max_num_fields=8))
            return "application/json", json.dumps(self.server.feed.answer(place.path[1:], asked))
        raise _Refused(HTTPStatus.NOT_FOUND, "nothing is here; there is /")

    def _post(self) -> tuple[str, str]:
        """Run an action. It must come from this page and carry the secret."""
        if self.path != "/act" or self.server.feed.controls is None:
            raise _Refused(HTTPStatus.METHOD_NOT_ALLOWED, "this page is for reading only")
        origin = f"http://{self.headers.get('Host')}"
        if self.headers.get("Origin") != origin or self.headers.get("Sec-Fetch-Site") not in (
            None,
            "same-origin",
        ):
            raise _Refused(HTTPStatus.FORBIDDEN, "only this page's own buttons may do that")
        key = self.headers.get("X-Hustings-Key") or ""
        if not hmac.compare_digest(key.encode(), self.server.key.encode()):
            why = "open the page at the whole address that its script printed, with #key="
            raise _Refused(HTTPStatus.FORBIDDEN, why)
        length = self.headers.get("Content-Length") or ""
        if not length.isdecimal() or int(length) > MAX_BODY_BYTES:
            raise _Refused(
                HTTPStatus.REQUEST_ENTITY_TOO_LARGE, f"send at most {MAX_BODY_BYTES} bytes"
            )
        asked = json.loads(self.rfile.read(int(length)))
        if not isinstance(asked, dict):
            raise _Refused(HTTPStatus.BAD_REQUEST, 'send {"action": ..., "node": ...}')
        return "application/json", json.dumps(self.server.feed.answer("act", asked))

    def _check_host(self) -> None:
        """Reject host names, to prevent DNS rebinding."""
        hosts = self.headers.get_all("Host") or []
        name = urlsplit(f"//{hosts[0]}").hostname if len(hosts) == 1 else None
        if name != "localhost":
            try:
                ipaddress.ip_address(name or "")
            except ValueError:
                why = f"name this machine as localhost or {HOST}"
                raise _Refused(HTTPStatus.FORBIDDEN, why) from None

    def _stream(self) -> None:
        server = self.server
        if not server.viewers.acquire(blocking=False):
            raise _Refused(HTTPStatus.SERVICE_UNAVAILABLE, f"{VIEWERS} viewers watch already")
        try:
            self._begin(HTTPStatus.OK, "text/event-stream")
            position = None
            while not server.ended.is_set():
                began = time.monotonic()
                position, news = server.feed.news(position)
                self.wfile.write(f"data: {json.dumps(news)}\n\n".encode())
                server.ended.wait(max(0.0, began + TELL_EVERY_S - time.monotonic()))
        except (HustingsError, OSError):
            self.close_connection = True  # the viewer went away, or the cluster is being closed
        finally:
            server.viewers.release()

    def _begin(self, status: HTTPStatus, kind: str) -> None:
        self.send_response(status)
        self.send_header("Content-Type", kind)
        for name, value in SECURITY_HEADERS.items():
            self.send_header(name, value)
        self.end_headers()

    def _send(self, status: HTTPStatus, kind: str, body: str) -> None:
        with contextlib.suppress(OSError):
            self._begin(status, kind)
            self.wfile.write(body.encode())
