"""A hook of MkDocs that takes the navigation from the tables of ``docs/index.md``."""

import re
from pathlib import Path
from typing import Any

PROJECT = ("CHANGELOG.md", "SECURITY.md", "CONTRIBUTING.md", "ARCHITECTURE.md")


def on_config(config: Any) -> None:
    """Make a section of each heading, with the pages that it links to first."""
    index = Path(config.docs_dir, "docs", "index.md").read_text("utf-8")
    config.nav = [{"Home": "README.md"}, "docs/index.md"]
    listed: set[str] = set()
    for section in index.split("\n## ")[1:]:
        pages = dict.fromkeys(re.findall(r"\]\((\w[\w/-]*\.md)\)", section))
        fresh = [f"docs/{page}" for page in pages if page not in listed]
        config.nav.append({section.partition("\n")[0]: fresh})
        listed.update(pages)
    config.nav.append({"Project": list(PROJECT)})
