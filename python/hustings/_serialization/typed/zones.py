"""Times with a zone. They need no annotation, since they have only one class."""

from __future__ import annotations

from datetime import datetime, time, timezone, tzinfo
from typing import Any
from zoneinfo import ZoneInfo

from .sent import PLAIN, ZONED, Sent, misfit


def describe(value: datetime | time) -> Sent | None:
    """Return ``None`` if its zone has neither a name in the database nor a fixed offset."""
    zone: Any = value.tzinfo
    if zone is None:  # a library that freezes the time has replaced its class
        return None
    key = getattr(zone, "key", None)
    if isinstance(value, datetime) and type(zone).__module__.startswith("pytz") and zone.zone:
        key, value = zone.zone, value.astimezone(ZoneInfo(zone.zone))
    fields: dict[str, Any] = {"value": value.replace(tzinfo=None)}
    if isinstance(key, str):
        return Sent([ZONED, key], fields)
    if (offset := zone.utcoffset(None)) is None:
        return None
    name = zone.tzname(None) if type(zone) is timezone else ""
    return Sent([ZONED, name], {**fields, "offset": offset})


def make(head: list[Any], fields: dict[str, Any], *, is_own: bool = False) -> Any:
    """Return what stands for a typed value until it is built."""
    sent = Sent(head, fields)
    sent.is_own = is_own
    if sent.kind == PLAIN:
        return fields.get("value")
    if sent.kind != ZONED:
        return sent
    try:
        return fields["value"].replace(tzinfo=_zone(sent.name, fields.get("offset")))
    except Exception as error:
        raise misfit(f"the time zone {sent.name!r:.80} is unknown here; install tzdata") from error


def _zone(name: str, offset: Any) -> tzinfo:
    if offset is None:
        return ZoneInfo(name)
    return timezone(offset, name) if name else timezone(offset)
