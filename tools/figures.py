"""Draws the pictures of the manual from its examples: ``make figures``, or ``figures.py PAGE...``.

The charts of benchmarks come from ``make bench``.
"""

import re
import sys
import tempfile
from pathlib import Path

sys.path.insert(0, str(Path(__file__).parents[1] / "tests" / "support"))

from playwright.sync_api import sync_playwright

from browser_tabs import NAMES
from doc_blocks import PAGES, Picture, steps
from doc_reader import Reader
from skips import program

WINDOW = {"width": 1200, "height": 600}


def screenshot(address, notes):
    """Return the picture of a page, once it has the text of the note ``shows``."""
    with sync_playwright() as playwright:
        chromium = program(*NAMES, package="chromium")
        page = playwright.chromium.launch(executable_path=chromium).new_page(viewport=WINDOW)
        page.goto(address)
        if "click" in notes:
            page.get_by_text(notes["click"]).first.click()
        page.get_by_text(notes["shows"]).first.wait_for(timeout=60_000)
        page.wait_for_timeout(1000 * float(notes.get("after", 0)))
        return page.screenshot(full_page=True)


def address_of(picture, reader):
    address = reader.real(picture.notes["screenshot"])
    if address == "printed":
        return re.search(r"http://\S+", reader.last_output)[0]
    return address if "://" in address else (reader.folder / address).as_uri()


def draw(page):
    with tempfile.TemporaryDirectory() as folder:
        reader = Reader(page, Path(folder))
        for picture, image in reader.follow():
            image = image or screenshot(address_of(picture, reader), picture.notes)
            picture.path.write_bytes(image)
            print(picture.path.name)


if __name__ == "__main__":
    for page in sys.argv[1:] or PAGES:
        if any(isinstance(step, Picture) for step in steps(page)):
            draw(page)
