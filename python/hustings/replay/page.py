"""Writes scenes as one HTML file with style, script and data inside. Names are users' text: in the
data they cannot end the script, and in the page they are text."""

from __future__ import annotations

import base64
import hashlib
import html
import json
from collections.abc import Sequence
from functools import cache
from importlib.resources import files
from typing import Any

from .. import _core
from ..history.ordering import number_of
from .messages import Message
from .scenes import Scene
from .steps import Part

TITLE = "An election, step by step"
_HUES = 8
_LOG_CELLS = 12
"""Entries of each log that the page shows."""
_UNSAFE = {ord(sign): f"\\u{ord(sign):04x}" for sign in "<>&\u2028\u2029"}

_RECORDED = "A simulated cluster: every message is shown as it was sent."
_INFERRED = (
    "A live cluster: its nodes recorded votes, suspicions and changes of leader. The messages "
    "between them (dashed) are worked out from those times. Only a simulation records the logs."
)


@cache
def _asset(name: str) -> str:
    return files(__package__).joinpath(name).read_text(encoding="utf-8")


def write_page(scenes: Sequence[Scene], first: int, total: int, inferred: bool) -> str:
    """The whole page; it opens with the scene ``first``."""
    names = sorted({name for scene in scenes for name in scene.names})
    data = {
        "first": first,
        "inferred": inferred,
        "hues": {name: [number_of(name) % _HUES, number_of(name) // _HUES] for name in names},
        "scenes": [_scene(scene) for scene in scenes],
    }
    packed = json.dumps(data, separators=(",", ":"), ensure_ascii=False).translate(_UNSAFE)
    script = _asset("page.js")
    digest = base64.b64encode(hashlib.sha256(script.encode()).digest()).decode()
    policy = (
        f"default-src 'none'; style-src 'unsafe-inline'; script-src 'sha256-{digest}'; "
        "base-uri 'none'; form-action 'none'"
    )
    title = TITLE if scenes[first].election else "A steal, step by step"
    about = _INFERRED if inferred else _RECORDED
    if total > len(scenes):
        about += f" {len(scenes)} of {total} elections are on this page."
    told = "".join(_plain(scene, number == first) for number, scene in enumerate(scenes))
    return f"""<!doctype html>
<html lang="en">
<head>
<meta charset="utf-8">
<meta http-equiv="Content-Security-Policy" content="{policy}">
<meta name="viewport" content="width=device-width, initial-scale=1">
<title>{title}</title>
<style>{_core.VIEW_STYLE}
{_asset("page.css")}</style>
</head>
<body class="hst-page">
<main class="hst rp" id="replay">
<header class="rp-head"><h1>{title}</h1></header>
<div id="plain">{told}</div>
<footer class="rp-about">{html.escape(about)}</footer>
</main>
<script type="application/json" id="data">{packed}</script>
<script>{script}</script>
</body>
</html>
"""


def _scene(scene: Scene) -> dict[str, Any]:
    def at(us: int) -> float:
        return round((us - scene.zero_us) / 1e3, 3)

    numbers = {name: number for number, name in enumerate(scene.names)}

    def message(told: Message) -> list[Any]:
        ends = (numbers[told.sender], numbers[told.receiver])
        times = (at(told.sent_us), at(told.ended_us))
        return [told.kind, told.answer, *ends, *times, told.fate, told.term]

    def value(key: str, told: Any) -> Any:
        return [at(moment) for moment in told] if key == "wait" else told

    return {
        "title": scene.title,
        "since": scene.since,
        "names": scene.names,
        "begin": scene.begin,
        "changes": [[at(us), n, key, value(key, told)] for us, n, key, told in scene.changes],
        "logs": [
            [at(log.at_us), numbers[log.node], log.entries[:_LOG_CELLS], log.commit]
            for log in scene.logs
        ],
        "sides": [[at(us), sides] for us, sides in scene.sides],
        "messages": [message(told) for told in scene.messages],
        "steps": [
            [at(step.at_us), round(mark, 3), step.kind, step.parts]
            for step, mark in zip(scene.steps, scene.marks, strict=True)
        ],
        "clock": [[round(ms, 3), round(second, 3)] for ms, second in scene.clock],
    }


def _plain(scene: Scene, is_open: bool) -> str:
    """What a browser without script shows."""
    steps = "".join(
        f"<li><time>{(step.at_us - scene.zero_us) / 1e3:.1f} ms</time> {_text(step.parts)}</li>"
        for step in scene.steps
    )
    mark = " open" if is_open else ""
    return f"<details{mark}><summary>{_text(scene.title)}</summary><ol>{steps}</ol></details>"


def _text(parts: Sequence[Part]) -> str:
    return "".join(
        html.escape(part) if isinstance(part, str) else f"<bdi>{html.escape(part[0])}</bdi>"
        for part in parts
    )
