"""Follows a page of the manual as its reader does, and checks all output that the page shows."""

from __future__ import annotations

import contextlib
import os
import re
import sys
import tempfile
import time
from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path

from doc_blocks import Cell, Command, Picture, steps, write
from doc_outputs import TASK_ID, difference
from doc_sessions import Notebook, Terminal
from harness import eventually
from processes import free_ports

PATIENCE_S = 90
PORT = r"\b(?:74\d\d|8000|9464)\b"
"""The ports that pages use. Tests run at once, so each gets others."""


class Reader:
    """Runs the commands that are marked for ``suite``; without one, all others."""

    def __init__(self, page: str, folder: Path, suite: str = "", **environment: str) -> None:
        self.page, self.folder, self._suite, self._environment = page, folder, suite, environment
        self._steps = list(steps(page))
        self._real = _free_in_place_of(re.findall(PORT, repr(self._steps)))
        """Ports and task ids of the page, each with the one of this run."""
        self._figures: list[bytes] = []
        self.last_output = ""

    def follow(self) -> Iterator[tuple[Picture, bytes | None]]:
        """Yield the pictures that examples draw. That of a screenshot has no image, and comes while
        its page can be opened."""
        with contextlib.ExitStack() as stack:
            scratch = Path(stack.enter_context(tempfile.TemporaryDirectory()))
            own = {"HUSTINGS_STATE_DIR": str(scratch), "IPYTHONDIR": str(scratch)}
            environment = os.environ | own | self._environment
            environment["PATH"] = f"{Path(sys.executable).parent}{os.pathsep}{environment['PATH']}"
            terminal, notebook = (
                stack.enter_context(contextlib.closing(kind(self.folder, scratch, environment)))
                for kind in (Terminal, Notebook)
            )
            stack.callback(self._end_nodes, scratch, environment)
            for step in self._steps:
                if isinstance(step, Picture) and "screenshot" in step.notes:
                    yield step, None
                elif isinstance(step, Picture):
                    if self._figures:
                        yield step, self._figures.pop(0)
                elif not isinstance(step, Command):
                    texts = {k: self.real(x) for k, x in vars(step).items()}
                    write(replace(step, **texts), self.folder)
                elif step.notes.get("suite", "") == self._suite:
                    assert not self._figures, f"{self.page} omits a plot before: {step.text}"
                    self._run(step, notebook if isinstance(step, Cell) else terminal)
            assert not self._figures, f"{self.page} omits its last plot"
        for step in self._steps:
            if isinstance(step, Picture) and (saved := self.folder / step.path.name).exists():
                yield step, saved.read_bytes()

    def real(self, text: str) -> str:
        """Return the text with the ports and ids of this run."""
        return re.sub(f"{TASK_ID}|{PORT}", lambda x: self._real.get(x[0], x[0]), text)

    def _run(self, step: Command, session: Terminal | Notebook) -> None:
        end = time.monotonic() + (PATIENCE_S if "repeat" in step.notes else 0)
        expected = replace(step, output=self.real(step.output))
        while problem := difference(expected, printed := session.run(self.real(step.text))):
            assert time.monotonic() < end, f"{self.page}: {step.text}\n{problem}"
            time.sleep(0.2)
        shown, real = (re.findall(TASK_ID, x) for x in (step.output, printed.out))
        self._real = dict(zip(shown, real, strict=False)) | self._real
        self._figures += printed.figures
        self.last_output = printed.out

    def _end_nodes(self, scratch: Path, environment: dict[str, str]) -> None:
        """Nodes of ``hustings up`` outlive a terminal, which may be stuck after a failure."""
        if any("hustings up" in x.text for x in self._steps if isinstance(x, Command)):
            with contextlib.closing(Terminal(self.folder, scratch, environment)) as terminal:
                terminal.run("hustings down --force")


def _free_in_place_of(ports: list[str]) -> dict[str, str]:
    """Each ten ports stay consecutive, since commands count from the first one."""
    real = {}
    for tens in {port[:3] for port in ports}:
        row = eventually(lambda: (found := free_ports(10))[9] == found[0] + 9 and found)
        real |= {f"{tens}{n}": str(port) for n, port in enumerate(row)}
    return real
