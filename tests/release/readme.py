"""Makes the relative links and pictures of README.md absolute, for the project's page on PyPI.

The release workflow runs it before it builds. The repository and the commit come from the variables
of GitHub Actions. An argument names another file.
"""

from __future__ import annotations

import os
import posixpath
import re
import sys
from pathlib import Path

README = Path(__file__).resolve().parents[2] / "README.md"
CODE = r"^(?P<fence>```+)(?s:.*?)^(?P=fence)|`[^`\n]*`"
TARGET = r"(?P<before>\]\(|^\[[^]\n]+\]: +|\b(?:href|src)=\")(?P<target>[^\s)\"]+)"
ABSOLUTE = re.compile(r"[a-z][a-z\d+.-]*:|//", re.I)
PICTURES = (".png", ".svg", ".jpg", ".jpeg", ".gif", ".webp")


def with_absolute_links(text: str, repository: str, commit: str) -> str:
    """Return the Markdown with links to the files of that commit. Code stays as it is."""

    def replace(found: re.Match[str]) -> str:
        if found["target"] is None or ABSOLUTE.match(found["target"]):
            return found[0]
        path, mark, anchor = found["target"].partition("#")
        path = posixpath.normpath(path.lstrip("/") or README.name)
        # `blob` is a page around the file.
        view = "raw" if path.lower().endswith(PICTURES) else "blob"
        return f"{found['before']}{repository}/{view}/{commit}/{path}{mark}{anchor}"

    return re.sub(f"{CODE}|{TARGET}", replace, text, flags=re.M)


def main() -> None:
    names = ("GITHUB_SERVER_URL", "GITHUB_REPOSITORY", "GITHUB_SHA")
    if missing := [name for name in names if not os.environ.get(name)]:
        sys.exit(f"{', '.join(missing)}: not set; this script is for the release workflow")
    server, repository, commit = (os.environ[name] for name in names)
    file = Path(sys.argv[1]) if sys.argv[1:] else README
    text = with_absolute_links(file.read_text("utf-8"), f"{server}/{repository}", commit)
    file.write_text(text, "utf-8", newline="\n")


if __name__ == "__main__":
    main()
