"""The web service of examples/thumbnails/, on a real server and a real node."""

from __future__ import annotations

import contextlib
import io
import json
import os
import shutil
import subprocess
import sys
import urllib.error
import urllib.request
from collections.abc import Iterator
from pathlib import Path

import pytest
from PIL import Image

from harness import ROOT, eventually, running_node
from processes import free_ports

EXAMPLE = ROOT / "examples" / "thumbnails"


@contextlib.contextmanager
def web(folder: Path, node: str) -> Iterator[str]:
    """The web service; where it is."""
    port = free_ports(1)[0]
    server = subprocess.Popen(
        [sys.executable, "-m", "uvicorn", "--port", str(port), "--log-level", "warning", "web:app"],
        cwd=folder,
        env={**os.environ, "HUSTINGS_CONNECT": node},
    )
    base = f"http://127.0.0.1:{port}"

    def is_up() -> bool:
        assert server.poll() is None
        with contextlib.suppress(urllib.error.URLError):
            return ask(f"{base}/openapi.json")[0] == 200
        return False

    try:
        eventually(is_up, 60)
        yield base
    finally:
        server.kill()
        server.wait()


def ask(url: str, data: bytes | None = None) -> tuple[int, bytes]:
    try:
        with urllib.request.urlopen(url, data, timeout=60) as answer:
            return answer.status, answer.read()
    except urllib.error.HTTPError as error:
        with error:
            return error.code, error.read()


@pytest.mark.slow
@pytest.mark.timeout(300)
def test_a_web_service_finds_its_tasks_after_a_restart(tmp_path: Path) -> None:
    picture = io.BytesIO()
    Image.new("RGB", (400, 200), "red").save(picture, "PNG")
    folder = tmp_path / "thumbnails"
    shutil.copytree(EXAMPLE, folder, ignore=shutil.ignore_patterns("__pycache__"))
    node = f"127.0.0.1:{free_ports(1)[0]}"
    with running_node(folder, node, "--tasks", "tasks"):
        with web(folder, node) as base:
            status, told = ask(f"{base}/thumbnails?size=100", picture.getvalue())
            assert status == 202
            good = json.loads(told)["id"]
            bad = json.loads(ask(f"{base}/thumbnails", b"no picture")[1])["id"]
        with web(folder, node) as base:
            status, small = ask(f"{base}/thumbnails/{good}?wait=50")
            assert (status, Image.open(io.BytesIO(small)).size) == (200, (100, 50))
            status, told = ask(f"{base}/thumbnails/{bad}?wait=50")
            assert status == 422
            assert b"this is no picture" in told
            assert ask(f"{base}/thumbnails/00000000-0000-4000-8000-000000000001")[0] == 404
