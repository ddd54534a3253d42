"""Headless Chromium for the dashboard tests. Without it, the tests that use it are skipped."""

from __future__ import annotations

import json
import time
from collections.abc import Iterator
from typing import Any

import pytest
from playwright import sync_api

from harness import eventually
from hustings import _core
from hustings._client.insight.problems import Problems
from rows import IDS, START_US, Rows
from skips import program

NAMES = ("chromium-headless-shell", "chromium", "chromium-browser", "google-chrome")
"""The first one opens a page with much less processor time."""
MARKUP = "<img src=x onerror=alert(1)>"
PATIENCE_MS = 40_000
NETWORK_CHANGED = "net::ERR_NETWORK_CHANGED"
"""Chromium aborts requests with this error when another test adds or removes a network."""
LOAD_ATTEMPTS = 5


@pytest.fixture(scope="module")
def browser() -> Iterator[Any]:
    chromium = program(*NAMES, package="chromium")
    with sync_api.sync_playwright() as playwright:
        # An emulated GPU takes much more processor time than plain drawing.
        made = playwright.chromium.launch(executable_path=chromium, args=["--disable-gpu"])
        yield made
        made.close()


class Tab:
    """A tab, and whatever its console had to complain about."""

    def __init__(self, browser: Any, address: str, width: int, scheme: str) -> None:
        self.complaints: list[str] = []
        context = browser.new_context(viewport={"width": width, "height": 900}, color_scheme=scheme)
        self.page = context.new_page()
        self.page.set_default_timeout(PATIENCE_MS)
        self.page.on("console", self._on_console)
        self._refused: list[Any] = []
        self.page.on("response", self._on_response)
        self.page.on("pageerror", lambda error: self.complaints.append(str(error)))
        self.page.on("dialog", lambda dialog: self.complaints.append(dialog.message))
        self._load(address)
        try:
            self.page.wait_for_selector("[data-ready=yes]")
        except sync_api.TimeoutError:
            pytest.fail(f"the page is not ready: {self.complaints}, {self.text('body')!r}")
        # What passes on the map is gone in two seconds: it is noted as it comes.
        self.page.evaluate(
            """() => {
              window.seen = new Set();
              new MutationObserver((changes) => changes.forEach((change) =>
                change.addedNodes.forEach((node) => window.seen.add(node.getAttribute("class")))
              )).observe(document.querySelector(".hst-arrows"), { childList: true });
            }"""
        )

    def _load(self, address: str) -> None:
        failures: list[str] = []
        self.page.on("requestfailed", lambda request: failures.append(request.failure))
        for _ in range(LOAD_ATTEMPTS):
            failures.clear()
            try:
                self.page.goto(address)
            except sync_api.Error as error:
                if NETWORK_CHANGED not in str(error):
                    raise
                self.page.wait_for_function("location.protocol === 'chrome-error:'")
            else:
                if NETWORK_CHANGED not in failures:
                    return
            self.page.goto("about:blank")
        pytest.fail(f"{address}: {NETWORK_CHANGED} in {LOAD_ATTEMPTS} attempts")

    def _on_response(self, response: Any) -> None:
        if not response.ok:
            self._refused.append(response)

    @property
    def refusals(self) -> list[str]:
        """The addresses and texts of refused requests, which the console does not show."""
        return [f"{response.url}: {response.text()}" for response in self._refused]

    def _on_console(self, message: Any) -> None:
        if message.type in ("error", "warning") and NETWORK_CHANGED not in message.text:
            self.complaints.append(message.text)

    def text(self, selector: str) -> str:
        return str(self.page.inner_text(selector))

    def wait_text(self, selector: str, text: str) -> None:
        self.page.wait_for_selector(f"{selector} >> text={text}")

    def wait_seen(self, kind: str) -> None:
        self.wait_true(f"[...window.seen].some((name) => name.includes('hst-a-{kind}'))")

    def wait_true(self, expression: str) -> None:
        """Asked again and again from outside: the page's rules let nobody evaluate text inside."""
        eventually(lambda: self.page.evaluate(expression), PATIENCE_MS / 1000)

    def overflow(self) -> int:
        """By how much the page is wider than its window."""
        return int(self.page.evaluate("document.documentElement.scrollWidth - innerWidth"))


class Told(Tab):
    """The view in a tab without a node: it is told what a test makes up."""

    trouble = None

    def __init__(self, browser: Any, width: int = 1280, scheme: str = "light") -> None:
        self.complaints = []
        context = browser.new_context(viewport={"width": width, "height": 900}, color_scheme=scheme)
        self.page = context.new_page()
        self.page.set_default_timeout(PATIENCE_MS)
        self.page.on("pageerror", lambda error: self.complaints.append(str(error)))
        files = {
            "/": ("text/html", "<!doctype html><body class=hst-page><main></main>"),
            "/view.js": ("text/javascript", _core.VIEW_MODULE),
            "/view.css": ("text/css", _core.VIEW_STYLE),
        }

        def serve(route: Any) -> None:
            kind, body = files[route.request.url.removeprefix("http://localhost")]
            route.fulfill(content_type=kind, body=body)

        self.page.route("http://localhost/*", serve)
        self.page.goto("http://localhost/")
        self.page.add_style_tag(url="/view.css")
        self.page.evaluate(
            """async () => {
              const { mount } = await import("/view.js");
              const source = { start(heard) { window.heard = heard; return () => {}; },
                async ask() { return { tasks: [] }; } };
              mount(document.querySelector("main"), source);
              window.heard.link("live");
            }"""
        )

    def tell(self, rows: Rows, status: dict[str, Any], ended_s: float, **more: Any) -> None:
        """Tells the view everything at once; ``ended_s`` on the clock of ``rows`` is now."""
        late_us = round(time.time() * 1e6) - START_US - round(ended_s * 1e6)
        moved = [{**row, "at_us": row["at_us"] + late_us, "count": 1} for row in rows]
        problems = Problems()
        problems.add_rows(moved)
        if self.trouble:
            problems.note_tasks(json.dumps(self.trouble))
        status = {
            **status,
            "verdict": problems.verdict(status, more.get("controls", {}).get("apart", ())),
        }
        message = {"first": True, "missed": 0, "status": status, "rows": moved, **more}
        self.page.evaluate("(message) => window.heard.message(message)", message)
        self.page.wait_for_selector("[data-ready=yes]")


def make_status(leader: str | None, term: int, *gone: str, voters: int = 5) -> dict[str, Any]:
    """Return a cluster status as ``leader`` reports it, or as a follower does without one."""
    members = [
        {
            "id": IDS[name],
            "name": name,
            "address": f"127.0.0.1:{7400 + i}",
            "slots": 2,
            "x": 0.0,
            "y": 0.0,
            "voter": True,
            "alive": name not in gone,
            "draining": False,
            "score": 0.5,
            "queued": 0,
            "running": 0,
            "load": {"cpu_available": 0.5, "memory_available": 0.5} if leader else None,
        }
        for i, name in enumerate(list(IDS)[:voters])
    ]
    return {
        "leader_node": leader and IDS[leader],
        "leader_ready": leader is not None,
        "term": term,
        "members": members,
        "voters": voters,
        "voters_reachable": voters - len(gone),
        "counters": {},
        "problem": None,
    }
