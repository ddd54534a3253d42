"""Finds the annotation of each typed part of a value, and builds that part. The rest stays."""

from __future__ import annotations

import enum
import functools
import sys
from collections import deque
from collections.abc import Iterable, Mapping
from typing import Any, get_args, get_origin

from ...errors import NotSerializableError, TaskTimeoutError
from . import hints, records
from .describing import is_url
from .fitting import fits
from .sent import ENUM, JSON, NAMED_TUPLE, OTHER, PRIVATE, Sent, misfit, name_of
from .validation import Validator

_NESTED = frozenset({Sent, list, tuple, dict, set, frozenset})
_validator_of = functools.lru_cache(256)(Validator)


def _class_of(hint: Any) -> type:
    cls = get_origin(hint) or hint
    return cls if isinstance(cls, type) else object


class Builder:
    """Builds one value. ``remedy`` says how to add a missing annotation."""

    def __init__(self, remedy: str) -> None:
        self._remedy = remedy

    def build(self, value: Any, annotations: Iterable[Any], path: str) -> Any:
        """Return the value with objects in the place of each ``Sent``."""
        kind = type(value)
        if kind not in _NESTED:
            return value
        if kind is Sent and value.kind == JSON:
            return from_json(value.fields.get("value"), next(iter(annotations), Any), path)
        options = list(hints.alternatives(annotations))
        if kind is Sent:
            return self._build_sent(value, options, path)
        if _NESTED.isdisjoint(map(type, [*value, *value.values()] if kind is dict else value)):
            return value
        if kind is dict:
            keys = [x for option in options for x in _arguments(option, Mapping)[:1]]
            return {
                self.build(k, keys, f"{path}: its key"): self.build(
                    x, _of_key(options, k), f"{path}[{_shown(k)}]"
                )
                for k, x in value.items()
            }
        return kind(
            self.build(x, _of_item(options, at), f"{path}[{at}]") for at, x in enumerate(value)
        )

    def _build_sent(self, sent: Sent, options: list[Any], path: str) -> Any:
        if (plain := _plain_form(sent, options)) is not None:
            return self.build(plain, options, path)
        for option in options:
            if isinstance(option, hints.Unknown):
                raise misfit(f"{path} is a {sent.name}, and {option.problem}")
        if not options:
            raise misfit(
                f"{path} is a {sent.name}, which has no annotation to be built from; "
                f"{self._remedy}, or allow pickle on both sides (allow_pickle=True)"
            )
        if sent.kind == OTHER:
            return self._build_other(sent, options, path)
        hint = _choose(sent, options, path)
        try:
            return (
                _member(sent, _class_of(hint), path)
                if sent.kind == ENUM
                else _record(sent, hint, path)
            )
        except (NotSerializableError, TaskTimeoutError):
            raise
        except Exception as error:
            raise misfit(
                f"{path} cannot be built as a {_class_of(hint).__name__}: {error!r:.300}"
            ) from error

    def _build_other(self, sent: Sent, options: list[Any], path: str) -> Any:
        data = self.build(sent.fields.get("value"), options, path)
        options = sorted(options, key=lambda x: name_of(_class_of(x)) not in sent.name)
        if is_url(_class_of(options[0])):
            return options[0](data)
        made = _validator_of(options[0]).validate(data, path)
        if type(made) is type(data) and type(data) is not dict:
            raise _other_class(sent, options, path)
        return deque(made, sent.fields["maxlen"]) if "maxlen" in sent.fields else made


def from_json(value: Any, hint: Any, path: str) -> Any:
    """Return plain data as pydantic converts it for an annotation."""
    if isinstance(hint, hints.Unknown):
        raise misfit(f"{path}: {hint.problem}")
    if fits(value, hint) and type(value) not in _NESTED:
        return value
    made = Validator(hint).validate_json(value, path)
    if made is value and not fits(value, hint):
        raise misfit(f"{path} cannot be built as {hint}, which pydantic does not understand")
    return made


def _plain_form(sent: Sent, options: list[Any]) -> Any:
    """Return the value as ``json.dumps`` sees it, unless an annotation names a class of its
    kind."""
    classes, value = [_class_of(x) for x in options], sent.fields.get("value")
    if sent.kind == ENUM and sent.bases:
        return None if any(issubclass(x, enum.Enum) for x in classes) else value
    if sent.kind == NAMED_TUPLE and not any(map(records.layout_of, classes)):
        return tuple(x for name, x in sent.fields.items() if name != PRIVATE)
    if sent.kind == OTHER and type(value) is dict:
        return None if any(x.__module__ == "collections" for x in classes) else value
    return None


def _shown(key: Any) -> str:
    return f"{key.name}.{key.detail}" if type(key) is Sent and key.kind == ENUM else f"{key!r:.60}"


def _arguments(hint: Any, kind: type) -> tuple[Any, ...]:
    if isinstance(hint, hints.Unknown):
        return hint, hint
    return get_args(hint) if issubclass(_class_of(hint), kind) else ()


def _of_key(options: list[Any], key: Any) -> Iterable[Any]:
    for option in options:
        if hasattr(cls := _class_of(option), "__required_keys__"):  # a TypedDict
            yield hints.substitute(hints.of_field(cls, key), hints.bindings(option))
        else:
            yield from _arguments(option, Mapping)[1:]


def _of_item(options: list[Any], at: int) -> Iterable[Any]:
    for option in options:
        arguments = _arguments(option, Iterable)
        is_fixed = _class_of(option) is tuple and ... not in arguments
        yield from arguments[at : at + 1] if is_fixed else arguments[:1]


def _choose(sent: Sent, options: list[Any], path: str) -> Any:
    """Return the annotation of the same name, else that of a base class, else the only one of its
    kind, which may have been renamed."""
    if sent.kind == ENUM:
        alike = [x for x in options if issubclass(_class_of(x), enum.Enum)]
        alike = alike or [x for x in options if x is type(sent.fields.get("value"))]
    else:
        alike = [x for x in options if sent.is_record() and records.layout_of(_class_of(x))]
    for name in (sent.name, *sent.bases):
        named = {_class_of(x): x for x in alike if name_of(_class_of(x)) == name}
        if len(named) > 1:
            named = {cls: x for cls, x in named.items() if _is_version_of(sent, cls)} or named
        if len(named) > 1:
            raise misfit(f"{path} is a {sent.name}, and its annotation has several of that name")
        if named:
            return next(iter(named.values()))
    if len(alike) != 1:
        raise _other_class(sent, options, path)
    return alike[0]


def _is_version_of(sent: Sent, cls: type) -> bool:
    layout = records.layout_of(cls)
    return layout is not None and layout.version == sent.detail


def _other_class(sent: Sent, options: list[Any], path: str) -> NotSerializableError:
    wanted = " | ".join(_class_of(x).__name__ for x in options)
    return misfit(f"{path} is a {sent.name}, which does not fit its annotation {wanted}")


def _member(sent: Sent, cls: Any, path: str) -> Any:
    if not issubclass(cls, enum.Enum):
        return sent.fields["value"]
    is_same, named = name_of(cls) == sent.name, cls.__members__.get(sent.detail)
    # The name decides, since `auto()` renumbers the members behind a new one.
    if named is not None and (is_same or named.value == sent.fields.get("value")):
        return named
    if is_same and issubclass(cls, enum.Flag):
        bits = sent.fields["bits"]
        unnamed = sent.fields["value"] & ~sum(set(bits.values()))
        return cls(unnamed | sum({cls[name].value for name in bits}))
    if is_same and isinstance(sent.fields.get("value"), str):
        return cls(sent.fields["value"])
    raise misfit(f"{path} is {sent.name}.{sent.detail}, which is no member of {cls.__name__} here")


def _record(sent: Sent, hint: Any, path: str) -> Any:
    layout = records.layout_of(_class_of(hint))
    assert layout is not None
    own, fields = name_of(layout.cls), {}
    values = hints.bindings(hint) if hasattr(layout.cls, "__orig_bases__") else {}
    builder = Builder(f"annotate that field of {own}")
    for name, value in sent.fields.items():
        if name not in layout.annotations and (name != PRIVATE or own != sent.name):
            if own != sent.name:
                raise misfit(
                    f"{path} is a {sent.name}, and its annotation {own} would lose the field "
                    f"{name!r}; name {sent.name} there"
                )
            if name in sent.defaults:
                continue
            if not layout.takes_extra:
                raise misfit(f"{path}.{name} would be lost, since {own} has no such field here")
        if type(value) in _NESTED:
            value = builder.build(
                value,
                [hints.substitute(layout.annotations.get(name, Any), values)],
                f"{path}.{name}",
            )
        fields[name] = value
    # Another name is taken for a renaming only if that class does not exist here.
    module = getattr(sys.modules.get(layout.cls.__module__), "__dict__", {})
    if own != sent.name and (sent.is_own or module.get(sent.name, layout.cls) is not layout.cls):
        raise _other_class(sent, [hint], path)
    made = layout.make(sent, fields, path)
    if sent.is_own and sent.unsent:
        for name, _ in sent.unsent.items() - layout.describe(made).unsent.items():
            raise misfit(f"{path}.{name} would be lost; make it a field of {own}")
    return made
