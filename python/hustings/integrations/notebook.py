"""``cluster.watch()``: the live view of a node's page, as a widget in a notebook (needs
``anywidget``)."""

from __future__ import annotations

import contextlib
import queue
import threading
import time
import weakref
from collections.abc import Callable, Mapping
from typing import Any

from .. import _core
from ..errors import ConfigError, HustingsError
from ..history.tables import optional_module
from .dashboard.controls import Controls
from .dashboard.feed import Feed, Message
from .dashboard.source import DashboardSource

Send = Callable[[Message], None]

MIN_INTERVAL_S = 0.1
MAX_INTERVAL_S = 60.0
EARLY_ROWS = 300
EARLY_S = 600.0
"""A view that does not ask for so long is not looked at."""
MAX_ASKED = 32
"""Questions of the view that wait at once."""


def watch(cluster: DashboardSource, interval: float = 0.4, buttons: bool = True) -> Any:
    """The widget of ``cluster``; it ends when it is closed, or with the cluster. ``buttons``: those
    that break and heal the nodes of a local one.

    Raises ``ConfigError`` for an interval out of bounds, ``HustingsError`` without ``anywidget``.
    """
    if not MIN_INTERVAL_S <= interval <= MAX_INTERVAL_S:
        bounds = f"{MIN_INTERVAL_S:g} to {MAX_INTERVAL_S:g} seconds"
        raise ConfigError(f"interval={interval!r}: give {bounds}")
    anywidget = optional_module("anywidget", "the live view")
    traitlets = optional_module("traitlets", "the live view")

    class Watch(anywidget.AnyWidget):  # type: ignore[misc, name-defined]
        _esm = _core.VIEW_MODULE
        _css = _core.VIEW_STYLE
        # What the view shows until the kernel hears it: not before the cell has ended.
        early = traitlets.Dict().tag(sync=True)

        def close(self) -> None:
            feeder.stop()
            super().close()

    feed = Feed(cluster, Controls.of(cluster) if buttons else None)
    widget = Watch(early=first_news(feed))
    alive = weakref.ref(widget)

    def send(message: Message) -> None:
        if (shown := alive()) is None:
            feeder.stop()
        else:
            shown.send(message)

    def show_early(news: Message) -> None:
        if (shown := alive()) is None:
            feeder.stop()
        else:
            shown.early = news

    feeder = Feeder(feed, send, interval, show_early)
    feeder.start()
    widget.on_msg(lambda _, content, __: feeder.on_message(content))
    return widget


def first_news(feed: Feed) -> Message:
    """The cluster as it is now, for a view that cannot ask yet."""
    _, news = feed.news(None)
    # No buttons: what is pressed now would be done when the cell has ended.
    rows = news["rows"][-EARLY_ROWS:]
    return {**news, "rows": rows, "controls": None, "told_at": time.time()}


class Feeder:
    """Tells a view what a client of the cluster hears, from a thread of its own. Until the view
    asks, ``show_early`` gets the whole state again and again, for at most :data:`EARLY_S`."""

    def __init__(
        self, feed: Feed, send: Send, interval: float, show_early: Send | None = None
    ) -> None:
        self._feed = feed
        self._send = send
        self._show_early = show_early
        self._asked_for = threading.Event()
        self._interval = interval
        self._asked: queue.Queue[Mapping[str, Any]] = queue.Queue(MAX_ASKED)
        self._position: int | None = None
        self._ended = threading.Event()
        self._thread: threading.Thread | None = None

    def on_message(self, content: Mapping[str, Any]) -> None:
        """Takes what the view says: that it is there, a ping, or a question."""
        if content.get("type") == "ping":
            self._send({"type": "pong"})  # from the kernel's own thread, which a cell blocks
        elif content.get("type") == "start":
            self._position = None
            self._asked_for.set()
            self.start()
        elif content.get("type") == "ask":
            try:
                self._asked.put_nowait(content)
            except queue.Full:
                self._reply(content, problem="too many questions at once")

    def start(self) -> None:
        """Begins to tell; again is no harm."""
        if self._thread is None and not self._ended.is_set():
            self._thread = threading.Thread(target=self._run, name="hustings-watch", daemon=True)
            self._thread.start()

    def stop(self) -> None:
        """Ends; what is under way is finished."""
        self._ended.set()

    def _run(self) -> None:
        end = time.monotonic() + EARLY_S
        while self._show_early is not None and not self._asked_for.wait(self._interval):
            if self._ended.is_set() or not self._feed.cluster._open:
                break
            if time.monotonic() < end:
                self._show_early(first_news(self._feed))
        while not self._ended.is_set():
            if not self._feed.cluster._open:
                self._send({"type": "ended"})
                return
            try:
                news = self._news()
            except HustingsError:  # it is being closed
                self._ended.wait(self._interval)
                continue
            self._send({"type": "news", "news": news})
            # Answers a question, unless it is time for the next news first.
            with contextlib.suppress(queue.Empty):
                self._answer(self._asked.get(timeout=self._interval))

    def _news(self) -> Message:
        position, self._position = self._position, 0
        end, news = self._feed.news(position)
        if self._position is not None:  # the view has not begun again meanwhile
            self._position = end
        return news

    def _answer(self, content: Mapping[str, Any]) -> None:
        if content.get("what") == "act":
            # A node takes a while to start, and the view is told of the others meanwhile.
            acting = threading.Thread(target=self._reply_to, args=(content,), daemon=True)
            acting.start()
        else:
            self._reply_to(content)

    def _reply_to(self, content: Mapping[str, Any]) -> None:
        try:
            parameters = content.get("parameters") or {}
            self._reply(content, answer=self._feed.answer(content.get("what"), parameters))
        except (HustingsError, ValueError, LookupError, OSError) as error:
            self._reply(content, problem=str(error))

    def _reply(self, content: Mapping[str, Any], **answer: Any) -> None:
        self._send({"type": "answer", "number": content.get("number"), **answer})
