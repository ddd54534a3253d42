"""Answers the requests of a local cluster's dashboard, which the native server passes on.

A node's own dashboard is read-only. This one also runs the actions of ``Controls``, so it listens
only on loopback, and each action requires the secret in its URL."""

from __future__ import annotations

import contextlib
import json
import secrets
import threading

from ... import _core
from ..._base.numbers import whole
from ...errors import ConfigError, HustingsError
from .controls import Controls
from .feed import Feed
from .source import DashboardSource

MAX_PORT = 65_535
READ_EVERY_S = 1.0
"""Interval at which events are fetched while there are no viewers."""


class LivePage:
    """A running dashboard server. As a context manager it stops at the end of the ``with``
    block."""

    def __init__(self, cluster: DashboardSource, port: int, *, buttons: bool) -> None:
        port = whole("port", port, 0, MAX_PORT)
        controls = Controls.of(cluster)
        if controls is None:
            raise ConfigError(
                "serve_page: only a local cluster; nodes serve pages of their own with "
                "hustings node --http HOST:PORT"
            )
        self._key = secrets.token_urlsafe(24)
        self._feed = Feed(cluster, controls if buttons else None)
        self._server = _core.PageServer(port, self._key if buttons else None)
        self.address = self._server.address
        self._ended = threading.Event()
        threading.Thread(target=self._serve, name="hustings-page", daemon=True).start()

    @property
    def url(self) -> str:
        """The address to open in a browser. Its last part is the secret for the buttons."""
        return f"http://{self.address}/#key={self._key}"

    def close(self) -> None:
        """Ends the page. Safe to call twice."""
        if not self._ended.is_set():
            self._ended.set()
            self._server.close()

    def __enter__(self) -> LivePage:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def __repr__(self) -> str:
        # Not the secret: what a script shows may be seen by others.
        return f"LivePage(http://{self.address}/, {'closed' if self._ended.is_set() else 'open'})"

    def _serve(self) -> None:
        """Take requests until the page or the cluster closes, or the interpreter exits."""
        with contextlib.suppress(HustingsError):
            while self._feed.cluster._open and not self._ended.is_set():
                if request := self._server.next_request(READ_EVERY_S):
                    # An action may take seconds, and must not hold up the news.
                    threading.Thread(target=self._answer, args=(request,), daemon=True).start()
                with contextlib.suppress(HustingsError):
                    self._feed.read()
            self.close()

    def _answer(self, request: _core.PageRequest) -> None:
        parameters = json.loads(request.parameters)
        try:
            if request.what == "news":
                position, news = self._feed.news(parameters["position"])
                request.reply(json.dumps({**news, "position": position}))
            else:
                request.reply(json.dumps(self._feed.answer(request.what, parameters)))
        except (HustingsError, ValueError, LookupError, OSError) as error:
            request.reply(str(error), is_error=True)
