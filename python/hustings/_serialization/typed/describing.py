"""Describes a value that the codec ``"safe"`` does not know itself."""

from __future__ import annotations

import enum
from collections import deque
from collections.abc import Mapping
from datetime import datetime, time
from typing import Any
from uuid import UUID

from . import records, validation, zones
from .sent import ENUM, OTHER, PLAIN, Sent, name_of

_OF_PYDANTIC = ("pydantic", "pydantic_core", "pathlib", "ipaddress", "fractions", "zoneinfo")
"""Packages whose values pydantic writes as text."""
_PLAIN_FORMS: dict[type, Any] = {
    str: str.__str__,
    int: int.__int__,
    float: float.__float__,
    list: list,
    tuple: tuple,
    dict: lambda value: dict(value.items()),
}
"""The classes whose subclasses ``json.dumps`` takes."""


def describe(value: Any) -> tuple[list[Any], dict[str, Any]] | None:
    """Return its head and its fields; ``None`` if it cannot travel."""
    sent = _find(value)
    return None if sent is None else (sent.head, sent.fields)


def _find(value: Any) -> Sent | None:
    cls: Any = type(value)
    if cls is Sent:
        return value  # type: ignore[no-any-return]
    if cls is datetime or cls is time:
        return zones.describe(value)
    if isinstance(value, enum.Enum):
        fields = {"value": value._value_} if records.is_plain(value._value_) else {}
        if isinstance(value, enum.Flag):
            fields["bits"] = {
                k: x.value
                for k, x in cls.__members__.items()
                if x.value.bit_count() == 1 and x in value
            }
        bases = [x.__name__ for x in (str, int, float) if isinstance(value, x)]
        return Sent(
            [ENUM, name_of(cls), value._name_ or "", *([[], bases] if bases else [])], fields
        )
    if (layout := records.layout_of(cls)) is not None:
        return layout.describe(value)
    if isinstance(value, UUID) and cls.__module__.startswith(("asyncpg.", "sqlalchemy.")):
        return Sent([PLAIN], {"value": UUID(int=value.int)})
    if is_url(cls):
        return Sent([OTHER, name_of(cls)], {"value": str(value)})
    if cls is deque and value.maxlen is not None:
        return Sent([OTHER, name_of(cls)], {"value": list(value), "maxlen": value.maxlen})
    if cls.__module__ == "collections" and isinstance(value, (deque, Mapping)):
        return Sent([OTHER, name_of(cls)], {"value": (list if cls is deque else dict)(value)})
    if cls.__module__.partition(".")[0] in _OF_PYDANTIC and not isinstance(value, type):
        data = validation.as_data(value)
        return None if data is None else Sent([OTHER, name_of(cls)], {"value": data})
    for base, convert in _PLAIN_FORMS.items():
        if issubclass(cls, base):
            return Sent([PLAIN], {"value": convert(value)})
    return None


def is_url(cls: type) -> bool:
    """Return True for the class of an HTTP client's URLs, which takes their text."""
    return cls.__name__ == "URL" and cls.__module__.startswith(("httpx", "yarl"))
