"""Measures the processor time of a leader that serves a page, with many waiting tasks.

python benches/costs/open_page.py [TASKS]
"""

from __future__ import annotations

import json
import shutil
import sys
import tempfile
import time
from pathlib import Path

sys.path.insert(0, str(Path(__file__).parents[2] / "tests" / "support"))

import psutil
from playwright.sync_api import sync_playwright

import hustings as hs
from processes import Group, Spec

SECONDS = 40


def main(count: int, folder: str) -> None:
    """Print the leader's share of a core without a page, with each view, and with a search."""
    spec = Spec(Path(folder), tasks=["stuck_tasks"], disk=False, options=["--http", "127.0.0.1:0"])
    with Group(spec) as group, sync_playwright() as playwright:
        with hs.Cluster.connect(*(node.place for node in group)) as cluster:
            cluster.submit("stuck_tasks.deadlock")
            waiting = cluster.options(labels={"pool": "absent"})
            for number in range(count):
                waiting.submit("stuck_tasks.echo", number)
                if number % 20_000 == 0:
                    cluster.flush(120)
            leader = cluster.wait_leader()
            address = cluster.events.filter("node_started", node=leader.name)[0]["name"]
        process, shares = psutil.Process(group[leader.name].pid), {}
        browser = playwright.chromium.launch(
            executable_path=shutil.which("chromium"), args=["--disable-gpu"]
        )
        page = browser.new_page()
        time.sleep(10)  # the submissions must not count for the first figure
        shares["closed"] = process.cpu_percent(SECONDS)
        page.goto(f"http://{address}/")
        shares["election"] = process.cpu_percent(SECONDS)
        page.click(".hst-views >> text=Work")
        shares["work"] = process.cpu_percent(SECONDS)
        page.wait_for_selector(f".hst-functions >> text={count:,} waiting")
        page.fill(".hst-ask input", "deadlock")
        page.keyboard.press("Enter")
        shares["search"] = process.cpu_percent(SECONDS)
        with hs.Cluster.connect(*(node.place for node in group)) as cluster:
            print(json.dumps({"percent": shares, "elections": cluster.term - leader.term}))


if __name__ == "__main__":
    with tempfile.TemporaryDirectory() as temporary:
        main(int(sys.argv[1]) if sys.argv[1:] else 900_000, temporary)
