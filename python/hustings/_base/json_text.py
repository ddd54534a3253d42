"""Parses the JSON that users give in files, arguments and variables."""

from __future__ import annotations

import json
from typing import Any

MAX_JSON_DEPTH = 200
"""Deepest nesting of such JSON, and of a result. Python's own bound depends on its version and on
the caller's stack, and code that walks the value has a lower one."""
TOO_DEEP = f"the JSON is nested too deeply (more than {MAX_JSON_DEPTH} levels); flatten it"


class TooDeepError(ValueError):
    """JSON whose lists and objects are nested too deeply."""


def parse_json(text: str) -> Any:
    """Like ``json.loads``. Raises :class:`TooDeepError`, or another ``ValueError``."""
    try:
        value = json.loads(text)
    except RecursionError:
        raise TooDeepError(TOO_DEEP) from None
    if text.count("[") + text.count("{") > MAX_JSON_DEPTH:
        level = [value] if type(value) in (list, dict) else []
        for _ in range(MAX_JSON_DEPTH):
            groups = (x.values() if type(x) is dict else x for x in level)
            level = [x for group in groups for x in group if type(x) in (list, dict)]
        if level:
            raise TooDeepError(TOO_DEEP)
    return value
