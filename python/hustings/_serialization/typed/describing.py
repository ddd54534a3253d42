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


def describe(value: Any, is_field: bool) -> tuple[list[Any], dict[str, Any]] | None:
    """Return its head and its fields; ``None`` if it cannot travel."""
    sent = _find(value, is_field)
    return None if sent is None else (sent.head, sent.fields)


def _find(value: Any, is_field: bool) -> Sent | None:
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
        return Sent([ENUM, name_of(cls), value._name_ or ""], fields)
    if (layout := records.layout_of(cls)) is not None:
        return layout.describe(value)
    if isinstance(value, (UUID, str)) and cls.__module__.startswith(("asyncpg.", "sqlalchemy.")):
        plain = UUID(int=value.int) if isinstance(value, UUID) else str.__str__(value)
        return Sent([PLAIN], {"value": plain})
    if not is_field:
        return None
    if cls is deque and value.maxlen is not None:
        return Sent([OTHER, name_of(cls)], {"value": list(value), "maxlen": value.maxlen})
    if cls.__module__ == "collections" and isinstance(value, (deque, Mapping)):
        return Sent([OTHER, name_of(cls)], {"value": (list if cls is deque else dict)(value)})
    if cls.__module__.partition(".")[0] in _OF_PYDANTIC and not isinstance(value, type):
        data = validation.as_data(value)
        return None if data is None else Sent([OTHER, name_of(cls)], {"value": data})
    return None
