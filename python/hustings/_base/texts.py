"""Refuses numbers among arguments that must be text, as their annotations say."""

from __future__ import annotations

import re
from collections.abc import Callable, Mapping
from numbers import Number
from typing import Any

from ..errors import ConfigError

_TEXT = re.compile(r"(?:^|\| )(?:Sequence\[str\]|str)(?: \||$)")
_NUMBER = re.compile(r"\b(?:int|float|bool|Duration)\b")
_ADDRESSES = ("listen", "advertise", "join", "addresses", "metrics", "http", "admit")


class TextExpectedError(ConfigError, TypeError):
    """A number where text belongs. Programs catch either of its bases."""


def check_texts(function: Callable[..., Any], arguments: Mapping[str, Any], but: str = "") -> None:
    """Check the ``locals()`` of a call of ``function``, also the items of lists. The argument
    ``but`` has a check of its own, or has always taken a number.

    It is no decorator, since a wrapper would change the line that warnings name.
    """
    for name, hint in function.__annotations__.items():
        given = arguments.get(name)
        items = given if isinstance(given, (list, tuple)) else [given]
        number: Any = next((x for x in items if x is not False and isinstance(x, Number)), None)
        if number is None or name == but or not _TEXT.search(hint) or _NUMBER.search(hint):
            continue
        if name.removesuffix("_clients") in _ADDRESSES:
            port = number if type(number) is int else 7400
            remedy = f'give HOST:PORT as text, such as "127.0.0.1:{port}"'
        else:
            remedy = "give the path as text" if "PathLike" in hint else "give text"
        raise TextExpectedError(f"{name}={given!r}: {remedy}, not a number")
