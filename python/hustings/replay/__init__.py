"""Steps through elections: a page that plays them in slow motion, with a sentence for each step."""

from __future__ import annotations

import html
import os
from collections.abc import Sequence
from pathlib import Path
from typing import Any

from ..errors import ConfigError
from .messages import EARLIER_US, Recording
from .page import TITLE, write_page
from .scenes import Scene, choose, film, spans_of
from .source import Source

HEIGHT_PX = 900
"""Of the frame in a notebook."""


class Replay:
    """Elections as a page of its own: one HTML file that needs nothing else.

    In a notebook it shows itself.
    """

    def __init__(self, scenes: Sequence[Scene], first: int, total: int, inferred: bool) -> None:
        self._scenes = list(scenes)
        self.html = write_page(self._scenes, first, total, inferred)
        """The page."""
        self.run: Any = None
        """For a scene of ``hustings.scenes``, the simulated ``Run`` that it shows."""

    @property
    def text(self) -> str:
        """The sentences of all elections, a line each."""
        lines = []
        for scene in self._scenes:
            lines.append("".join(p if isinstance(p, str) else p[0] for p in scene.title))
            for step in scene.steps:
                lines.append(f"  {(step.at_us - scene.zero_us) / 1e3:9.1f} ms  {step.text}")
        return "\n".join(lines)

    def save(self, path: str | os.PathLike[str]) -> Path:
        """Writes the page into a file, which any browser opens; returns its path. Raises
        ``ConfigError`` for an ending other than ``.html``."""
        file = Path(path).expanduser()
        if file.suffix.lower() not in ("", ".html", ".htm"):
            raise ConfigError(
                f"path={str(path)!r}: a replay is a web page, so give a name that ends in .html; "
                "replay.text has its sentences, and hs.viz draws pictures"
            )
        file.write_text(self.html, encoding="utf-8")
        return file

    def _repr_html_(self) -> str:
        # A frame keeps the styles of the notebook out, and works where scripts of outputs do not.
        style = f"width:100%;height:{HEIGHT_PX}px;border:0;border-radius:10px"
        page = html.escape(self.html, quote=True)
        return f'<iframe srcdoc="{page}" style="{style}" title="{TITLE}"></iframe>'

    def __repr__(self) -> str:
        return f"Replay({len(self._scenes)} elections; save(path) writes the page)"


def replay(log: Source, term: int | None = None, recording: Recording | None = None) -> Replay:
    """The elections of a history, beginning with that of ``term``. Without a recording of the
    messages they are worked out from the rows, and the page says so."""
    elections, first, total = choose(log, term)
    return Replay(film(log, elections, recording), first, total, recording is None)


def spans_s(log: Source, term: int | None = None) -> list[tuple[float, float]]:
    """The virtual seconds that a simulation has to record for :func:`replay`, without overlaps."""
    spans: list[tuple[float, float]] = []
    parts = [part for span in spans_of(log, choose(log, term)[0]) for part in span.parts]
    for since, until in sorted(parts):
        begin, end = max(since - EARLIER_US, 0) / 1e6, until / 1e6
        if spans and begin <= spans[-1][1]:
            spans[-1] = (spans[-1][0], max(end, spans[-1][1]))
        else:
            spans.append((begin, end))
    return spans
