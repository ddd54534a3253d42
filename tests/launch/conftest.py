"""Tests of the launchers against real sshd and Slurm: ``make suite NAME="ssh slurm"``."""

from __future__ import annotations

import os
from collections.abc import Callable, Mapping
from pathlib import Path

import pytest


@pytest.fixture
def enter(monkeypatch: pytest.MonkeyPatch) -> Callable[[Path, Mapping[str, str]], None]:
    """Makes this process a script with that folder and environment."""

    def move(folder: Path, environment: Mapping[str, str]) -> None:
        monkeypatch.chdir(folder)
        for name, value in environment.items() - os.environ.items():
            monkeypatch.setenv(name, value)

    return move
