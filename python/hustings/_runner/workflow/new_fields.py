"""Gives stored objects the fields that a deploy has added to their classes. Pickle does not."""

from __future__ import annotations

import dataclasses
from collections.abc import Iterable
from types import MemberDescriptorType
from typing import Any

from ..._inspect.names import SCALARS
from ..._serialization import typed


def fill(value: Any) -> set[str]:
    """Set the defaults that dataclasses and pydantic models lack, at any depth. Return the required
    fields that they lack, as ``Class.field``.

    Raises ``TypeError`` if stored values may have reached the wrong fields.
    """
    pending, seen = [value], set()
    missing: set[str] = set()
    while pending:
        if id(part := pending.pop()) not in seen:
            seen.add(id(part))
            pending.extend(x for x in _filled_parts(part, missing) if type(x) not in SCALARS)
    return missing


def fits(codec: str, value: Any, expected: typed.Expected | None) -> bool:
    """Return True if a new result fits this code, so that a later misfit comes from a deploy."""
    try:
        is_walked = codec == "pickle" and type(value) not in SCALARS
        return typed.fits(value, expected) and not (is_walked and fill(value))
    except Exception:
        return False


def _filled_parts(value: Any, missing: set[str]) -> Iterable[Any]:
    kind: Any = type(value)
    if kind in (list, set, frozenset) or isinstance(value, tuple):
        return list(value)
    if isinstance(value, dict):
        return list(dict.values(value))
    if hasattr(kind, "__dataclass_fields__"):
        return _fill_dataclass(value, missing)
    if not (hasattr(kind, "__pydantic_validator__") and hasattr(kind, "model_fields")):
        return ()
    for name, field in kind.model_fields.items():
        if name in vars(value) or hasattr(kind, name):
            continue
        if field.is_required():
            missing.add(f"{kind.__name__}.{name}")
        else:
            vars(value)[name] = field.get_default(call_default_factory=True)
    return list(vars(value).values())


def _fill_dataclass(value: Any, missing: set[str]) -> list[Any]:
    kind = type(value)
    is_by_position = getattr(getattr(kind, "__setstate__", None), "__module__", "") == "dataclasses"
    parts, may_be_shifted = list(getattr(value, "__dict__", {}).values()), False
    for field in dataclasses.fields(value):
        # Any other attribute of the class is the default itself, or an ORM's, which may query.
        is_slot = type(getattr(kind, field.name, None)) is MemberDescriptorType
        if hasattr(kind, field.name) and not is_slot:
            continue
        factory = field.default_factory
        has_default = field.default is not dataclasses.MISSING or callable(factory)
        if hasattr(value, field.name):
            parts.append(getattr(value, field.name))
            may_be_shifted |= is_by_position and has_default
        elif may_be_shifted:
            raise TypeError(f"{kind.__name__} has a new field, and is stored by position")
        elif has_default:
            object.__setattr__(value, field.name, factory() if callable(factory) else field.default)
        elif field.init:
            missing.add(f"{kind.__name__}.{field.name}")
    return parts
