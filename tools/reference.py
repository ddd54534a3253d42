"""Writes docs/reference.md from the docstrings: ``make fix`` runs it, and a test compares."""

import inspect
import pydoc
import re
from pathlib import Path

import griffe

import hustings as hs

ROOT = Path(__file__).parent.parent
PAGE = ROOT / "docs" / "reference.md"
MARK = "<!-- `make fix` generates the rest of this page from the docstrings. -->"
INTERNAL = {
    "hs.certs": "check_folder",
    "hs.FailedTask": "blob_bytes codec payload",
    "hs.Failover": "of",
    "hs.Leader": "from_status",
    "hs.Limit": "as_numbers",
    "hs.loads.LoadSource": "for_name make",
    "hs.Member": "from_row score_text",
    "hs.Node": "enter founded hurry task_count",
    "hs.Snapshot": "from_status",
    "hs.StealCounts": "from_row",
    "hs.Stream": "is_read",
    "hs.Summary": "lines",
    "hs.Task": "pace packer pickled reference",
}
"""Members that only the package itself calls. They keep working, but the page leaves them out."""
NO_CONSTRUCTOR = {
    "hs.Cluster",
    "hs.FailedTask",
    "hs.Leadership",
    "hs.loads.LoadSource",
    "hs.Stream",
    "hs.Task",
}
"""Only the package makes these objects, from arguments that are internal."""
SECTION = re.compile(r"^(Args|Raises|Returns|Yields|Example):\n((?:    .*\n?|\n(?=    ))+)", re.M)


def prose(found):
    """Return a docstring as Markdown."""
    text = found.docstring.value if found.docstring else ""
    if not text and found.path.startswith("hustings._core.") and "._" not in found.path[14:]:
        text = inspect.getdoc(pydoc.locate(found.path)) or ""  # the stub has only the signature
    text = text.replace("\n::\n\n", "\n").replace("::\n", ":\n")
    text = re.sub(r":\w+:`~?([^`]+)`", r"`\1`", text).replace("``", "`")
    return SECTION.sub(section, text).strip()


def section(match):
    title, body = match[1], re.sub(r"^    ", "", match[2], flags=re.M).rstrip()
    if title == "Example":
        return f"```pycon\n{body}\n```\n"
    items = re.split(r"\n(?! )", body)
    lines = [re.sub(r"^([\w*.]+):", r"`\1`:", " ".join(item.split())) for item in items]
    return f"{title}:\n\n" + "".join(f"- {line}\n" for line in lines)


def signature(function):
    parts, has_star = [], False
    for parameter in function.parameters:
        kind = parameter.kind.name
        if kind == "keyword_only" and not has_star:
            parts.append("*")
        has_star |= kind in ("keyword_only", "var_positional")
        stars = {"var_positional": "*", "var_keyword": "**"}.get(kind, "")
        default = "" if stars or parameter.default is None else f"={parameter.default}"
        if parameter.name not in ("self", "cls") and not parameter.name.startswith("_"):
            parts.append(f"{stars}{parameter.name}{default}")
    return f"({', '.join(parts)})"


def entry(name, found, level):
    """Yield the paragraphs for a module, class, function or attribute."""
    found = resolve(found)
    yield f"{'#' * level} `{name}`"
    made = found.all_members.get("__init__") if found.is_class else found
    if name in NO_CONSTRUCTOR:
        made = None
    if made is not None and made.is_function and (found.is_function or found.docstring):
        yield f"```text\n{name}{signature(made)}\n```"
    yield prose(found)
    if found.is_module or found.is_class:
        members = {k: resolve(x) for k, x in found.all_members.items() if is_public(k, x, found)}
        for key in INTERNAL.get(name, "").split():
            del members[key]  # fails for a member that is gone
        attributes = {key: x for key, x in members.items() if x.is_attribute}
        lines = [f"- `{key}`: {' '.join(prose(x).split())}" for key, x in attributes.items()]
        yield "\n".join(line.rstrip(": ") for line in lines)
        for key, member in members.items():
            if key not in attributes:
                yield from entry(f"{name}.{key}", member, level + 1)


def resolve(found):
    found = found.final_target if found.is_alias else found
    # `hs.viz.scores` is the function, which hides the module that defines it.
    return found.members.get(found.name, found) if found.is_module else found


def is_public(name, member, parent):
    if parent.is_module and parent.exports is not None:
        return name in parent.exports
    if parent.is_module:
        return name in dir(pydoc.locate(parent.path))
    return not name.startswith("_") and not (member.is_alias and not member.inherited)


def render():
    package = griffe.load("hustings", search_paths=[ROOT / "python"], allow_inspection=False)
    paragraphs = [PAGE.read_text().partition(MARK)[0] + MARK]
    names = set(hs.__all__) - {*hs.errors.__all__, "errors"}
    # `task` and `Task` have the same anchor, which leads to the first of them.
    for name in sorted(names, key=lambda name: (name.lower(), name.swapcase())):
        if not name.startswith("_"):
            paragraphs += entry(f"hs.{name}", package[name], 2)
    return "\n\n".join(filter(None, paragraphs)) + "\n"


if __name__ == "__main__":
    PAGE.write_text(render())
