"""No label of the live page or of the replay overlaps another, a node, or the picture's edge."""

from __future__ import annotations

import random
from pathlib import Path
from typing import Any

import pytest

import hustings as hs
from browser_tabs import Told, browser as browser, make_status
from hustings.history.events import EventLog
from rows import Rows

pytestmark = pytest.mark.slow

COLLISIONS = """(picture) => {
  const measure = (selector) => [...picture.querySelectorAll(selector)].map((element) => {
    const node = element.closest(".hst-node, .rp-voter");
    return { node, box: element.getBoundingClientRect(), text: element.textContent || "a node" };
  }).filter(({ box }) => box.width > 0);
  const [labels, nodes] = [measure("text"), measure(".hst-track, .rp-core")];
  // The box of a text is a little taller than its letters.
  const meet = (a, b) => a.left < b.right && b.left < a.right
    && a.top + 2 < b.bottom && b.top + 2 < a.bottom;
  const edge = picture.getBoundingClientRect();
  if (labels.length === 0) return ["no labels"];
  return labels.flatMap(({ node, box, text }, index) => [
    ...[...labels.slice(index + 1), ...nodes.filter((other) => other.node !== node)]
      .filter((other) => meet(box, other.box)).map((other) => `${text} on ${other.text}`),
    ...(box.left < edge.left || box.right > edge.right || box.top + 2 < edge.top
      || box.bottom - 2 > edge.bottom ? [`${text} on the edge`] : [])]);
}"""
LAYOUTS = {
    "horizontal": lambda i: (i, 0),
    "vertical": lambda i: (0, i),
    "diagonal": lambda i: (i, i),
    "equal": lambda i: (0, 0),
    "pairs": lambda i: (i // 2, 0),
    "near": lambda i: (i * 1e-6, 0) if i else (50, 20),
    "scattered": lambda i: divmod(random.Random(i).randrange(10_000), 100),
}
LONG = "WWW-server-in-the-basement-W"


def show(view: Told, layout: str, count: int, stem: str = "n", queued: int = 52) -> None:
    """Draw busy nodes, with arrows for the assignments of the first."""
    status = make_status("n1", 1)
    like = {**status["members"][0], "running": 2, "queued": queued}
    view.page.evaluate("document.querySelector('.hst-arrows').replaceChildren()")
    for assignments in (0, 12):
        status["members"] = [
            {**like, "id": f"{i:016x}", "name": f"{stem}{i}", "x": x, "y": y}
            | {"assignments": assignments}
            for i, (x, y) in enumerate(map(LAYOUTS[layout], range(count)), 1)
        ]
        view.tell(Rows(), status, 1.0)
        view.page.evaluate("new Promise(requestAnimationFrame)")


@pytest.mark.parametrize("width", [390, 1280])
def test_no_labels_of_the_page_overlap(browser: Any, width: int) -> None:
    view = Told(browser, width)
    for count, stem, queued in ((3, "n", 1), (5, "n", 52), (9, LONG, 1_234_567), (100, "n", 52)):
        for layout in LAYOUTS if count < 100 else ("equal", "scattered"):
            show(view, layout, count, stem, queued)
            assert view.page.locator(".hst-node").count() == count
            assert view.page.locator(".hst-map").evaluate(COLLISIONS) == [], (layout, count)
    assert view.complaints == []
    view.page.close()


def test_nodes_stay_on_their_line_or_the_page_says_that_they_moved(browser: Any) -> None:
    view = Told(browser)
    for layout, axis in (("horizontal", "y"), ("vertical", "x")):
        show(view, layout, 9)
        boxes = [core.bounding_box() for core in view.page.locator(".hst-core").all()]
        assert len({round(box[axis]) for box in boxes}) == 1
        assert view.text(".hst-mapped .hst-hint") == "where they stand"
    show(view, "near", 5)
    assert "moved apart" in view.text(".hst-mapped .hst-hint")


@pytest.mark.parametrize("count", [3, 5, 9])
def test_no_labels_of_the_replay_overlap(browser: Any, tmp_path: Path, count: int) -> None:
    names = [f"n{i + 1}" for i in range(count)]
    script = [(1, "partition", names[::2], names[1::2]), (2, "heal"), (3, "freeze", "leader")]
    run = hs.Simulation(count, seed=1, script=script, heal=False).run(seconds=4)
    long = {row["node"]: LONG + row["node_name"] for row in run.events if row["node_name"]}
    at_each_step = f"""() => [...document.querySelectorAll(".rp-steps button")].flatMap((step) => {{
      step.click();
      return [...document.querySelectorAll(".rp-stage, .rp-strip")].flatMap({COLLISIONS});
    }})"""
    with browser.new_context(reduced_motion="reduce") as context:
        page = context.new_page()
        for replay in (run.replay(), EventLog(run.events, long).replay()):
            for width in (390, 1280):
                page.set_viewport_size({"width": width, "height": 900})
                page.goto(replay.save(tmp_path / "replay.html").as_uri())
                for scene in range(3):
                    page.select_option("[aria-label=election]", str(scene))
                    assert set(page.evaluate(at_each_step)) == set(), (width, scene)
