"""Writes the fields of the sections in `config.py` from the settings that the core declares."""

import re
from pathlib import Path

from hustings import _core, config

FILE = Path(config.__file__)


def render(text):
    for section, cls in config._SECTIONS.items():
        rows = [x for x in _core.knobs() if x["name"].startswith(f"{section}.")]
        types = {x["name"].partition(".")[2]: x["type"] for x in rows}
        # Existing fields keep their order, which `dataclasses.astuple` shows.
        names = dict.fromkeys([*(x for x in cls.__dataclass_fields__ if x in types), *types])
        fields = "".join(f"    {name}: {types[name]} | None = None\n" for name in names)
        pattern = rf'(class {cls.__name__}\([\s\S]*?"""\n\n)(?:    \w+: .*\n)+'
        text = re.sub(pattern, rf"\1{fields}", text, count=1)
    return text


if __name__ == "__main__":
    FILE.write_text(render(FILE.read_text()))
