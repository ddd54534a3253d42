"""Takes dataclasses, named tuples and pydantic models apart, and makes them again.

A record arrives with the values that it had. Its validators and ``__post_init__`` have run at its
sender, and may not take their own results. So they run again only if the receiver's class is
another version, or if they have left attributes that cannot travel.
"""

from __future__ import annotations

import dataclasses
import functools
import re
import sys
import zlib
from typing import Annotated, Any, get_args

from ... import _core
from ..._inspect.signatures import signature_of
from ...errors import HustingsError
from . import hints
from .sent import DATACLASS, MODEL, NAMED_TUPLE, PRIVATE, Sent, misfit, name_of
from .validation import Validator

_MAX_CLASSES = 4096
_MAX_PLAIN_BYTES = 1 << 30
_MAX_DEPTH = 8
_UNSTABLE = re.compile(r"(\w+\.|<locals>\.)+| at 0x\w+")


def is_plain(value: Any) -> bool:
    """Return True if the value travels without an annotation."""
    try:
        return bool(_core.safe_dumps(value, "", _MAX_PLAIN_BYTES))
    except HustingsError:
        return False


@functools.lru_cache(_MAX_CLASSES)
def layout_of(cls: Any) -> Layout | None:
    """Return ``None`` if the class is no record."""
    models = sys.modules.get("pydantic.main")
    if models is not None and issubclass(cls, models.BaseModel):
        return _Model(cls)
    if dataclasses.is_dataclass(cls):
        return _Dataclass(cls)
    return _NamedTuple(cls) if issubclass(cls, tuple) and hasattr(cls, "_fields") else None


def _is_default(value: Any, default: Any) -> bool:
    try:
        return value is default or (type(value) is type(default) and (value == default) is True)
    except Exception:  # arrays in a container
        return False


class Layout:
    """The fields of a class."""

    kind: int
    takes_extra = False

    def __init__(self, cls: Any, annotations: dict[str, Any], defaults: dict[str, Any]) -> None:
        self.cls, self.annotations, self._defaults = cls, annotations, defaults
        self._bases = [
            name_of(x) for x in cls.__mro__[1:-1] if x.__name__ not in ("BaseModel", "tuple")
        ]
        self._unchecked: set[str] = set()
        self._validators: dict[str, Validator] = {}
        self.version = _digest(annotations)

    def describe(self, value: Any) -> Sent:
        """Return an instance as it travels."""
        fields = {name: getattr(value, name) for name in self.annotations if hasattr(value, name)}
        unset = [k for k, x in self._defaults.items() if k in fields and _is_default(fields[k], x)]
        others = getattr(value, "__dict__", {}).keys() - fields.keys() - {"__orig_class__"}
        # Properties are computed again, and what is not plain can only come from the constructor.
        attributes = sorted(
            x
            for x in others
            if not isinstance(getattr(self.cls, x, None), functools.cached_property)
        )
        if plain := {x: vars(value)[x] for x in attributes if is_plain(vars(value)[x])}:
            fields[PRIVATE], attributes = plain, [x for x in attributes if x not in plain]
        return Sent(
            [
                self.kind,
                name_of(self.cls),
                " ".join([self.version, *attributes]),
                unset,
                self._bases,
                [],
                {x: _digest(vars(value)[x]) for x in attributes},
            ],
            fields,
        )

    def make(self, sent: Sent, fields: dict[str, Any], path: str) -> Any:
        """Return an instance with these fields, which are built."""
        raise NotImplementedError

    def _check(self, fields: dict[str, Any], path: str) -> None:
        for name, value in fields.items():
            hint = self.annotations.get(name, Any)
            if type(value) is hint or _is_default(value, self._defaults.get(name, self)):
                continue
            if not self._unchecked.isdisjoint((name, "*")):
                continue
            if name not in self._validators:
                self._validators[name] = Validator(hint)
            self._validators[name].validate(value, f"{path}.{name}")


def _digest(value: object) -> str:
    return f"{zlib.crc32(_UNSTABLE.sub('', repr(value)).encode()):x}"


def _require(names: Any, fields: dict[str, Any], path: str) -> None:
    for name in names:
        if name not in fields:
            raise misfit(f"{path}.{name} is missing; give a new field a default")


class _NamedTuple(Layout):
    kind = NAMED_TUPLE

    def __init__(self, cls: Any) -> None:
        super().__init__(
            cls,
            {x: hints.of_field(cls, x) for x in cls._fields},
            getattr(cls, "_field_defaults", {}),
        )

    def make(self, sent: Sent, fields: dict[str, Any], path: str) -> Any:
        self._check(fields, path)
        fields = self._defaults | fields
        _require(self.annotations, fields, path)
        return tuple.__new__(self.cls, [fields[name] for name in self.annotations])


class _Dataclass(Layout):
    kind = DATACLASS

    def __init__(self, cls: Any) -> None:
        fields = dataclasses.fields(cls)
        defaults = {x.name: x.default for x in fields if x.default is not dataclasses.MISSING}
        defaults |= {
            x.name: x.default_factory() for x in fields if x.default_factory in (list, dict, set)
        }  # type: ignore[misc,unused-ignore]
        super().__init__(cls, {x.name: hints.of_field(cls, x.name) for x in fields}, defaults)

    def make(self, sent: Sent, fields: dict[str, Any], path: str) -> Any:
        private = fields.pop(PRIVATE, {})
        self._check(fields, path)
        if sent.detail == self.version:
            made = self.cls.__new__(self.cls)
        else:
            parameters = signature_of(self.cls).parameters
            _require(
                [
                    k
                    for k, x in parameters.items()
                    if x.default is x.empty and x.kind not in (x.VAR_KEYWORD, x.VAR_POSITIONAL)
                ],
                fields,
                path,
            )
            made = self.cls(**{k: _copy(x) for k, x in fields.items() if k in parameters})
        for name, value in fields.items():
            object.__setattr__(made, name, value)
        for name, value in private.items():
            # Data must not replace a method.
            if str(name).startswith("__") or callable(getattr(self.cls, name, None)):
                raise misfit(f"{path}.{name} would hide a method of {sent.name}")
            vars(made)[name] = value
        for name in sent.detail.split()[1:] if sent.kind == DATACLASS else ():
            if not hasattr(made, name):
                raise misfit(f"{path}.{name} would be lost, since it is no field of {sent.name}")
        return made


def _copy(value: Any) -> Any:
    """A constructor may change its argument in place, and has done so at the sender."""
    return value.copy() if type(value) in (list, dict, set) else value


class _Model(Layout):
    kind = MODEL

    def __init__(self, cls: Any) -> None:
        self._whole = Validator(cls)
        infos, decorators = cls.model_fields, cls.__pydantic_decorators__
        super().__init__(
            cls,
            {k: _constrained(x) for k, x in infos.items()},
            {k: x.default for k, x in infos.items() if not x.is_required()},
        )
        self.takes_extra = cls.model_config.get("extra") in ("allow", "ignore")
        self._private = getattr(cls, "__private_attributes__", {})
        kinds = ("validators", "field_validators", "root_validators", "model_validators")
        rules = sorted(name for kind in kinds for name in getattr(decorators, kind))
        # What a validator returns need not fit the annotation, which describes its input.
        self._unchecked = {k for k, x in infos.items() if "alidator" in repr(x.metadata)}
        self._unchecked.update(k for k, x in infos.items() if _converts([x.annotation]))
        self._unchecked.update(*(x.info.fields for x in decorators.field_validators.values()))
        self._rules = _digest(
            [rules, [repr(x.metadata) for x in infos.values() if "alidator" in repr(x.metadata)]]
        )
        self.version = f"{self._rules} {self.version}"
        self.annotations[PRIVATE] = Any

    def describe(self, value: Any) -> Sent:
        fields = {k: x for k, x in vars(value).items() if k in self.annotations}
        fields |= value.__pydantic_extra__ or {}
        unset = [name for name in fields if name not in value.model_fields_set]
        changed = [name for name in unset if self._was_changed(name, fields[name])]
        private = value.__pydantic_private__ or {}
        if plain := {k: x for k, x in private.items() if is_plain(x)}:
            fields[PRIVATE] = plain
            unset.append(PRIVATE)
        version = self.version if len(plain) == len(private) else self._rules
        unsent = {k: _digest(x) for k, x in private.items() if k not in plain}
        return Sent(
            [MODEL, name_of(self.cls), version, unset, self._bases, changed, unsent], fields
        )

    def _was_changed(self, name: str, value: Any) -> bool:
        if not (isinstance(value, (list, dict, set)) or layout_of(value.__class__)):
            return False
        try:
            default = self.cls.model_fields[name].get_default(call_default_factory=True)
        except (KeyError, ValueError):  # its factory needs the other fields
            return True
        return not _is_default(value, default)

    def _construct(self, fields: dict[str, Any], path: str) -> Any:
        construct = sys.modules["pydantic.main"].BaseModel.model_construct.__func__
        # API clients such as OpenAI's override it, and take the answers of servers unchecked.
        if getattr(self.cls.model_construct, "__func__", None) is construct:
            _require([k for k, x in self.cls.model_fields.items() if x.is_required()], fields, path)
            self._check(fields, path)
        # The method itself has a parameter `cls`.
        made = construct(self.cls, **{k: _copy(x) for k, x in fields.items() if k != "cls"})
        if "cls" in fields:
            is_field = "cls" in self.cls.model_fields
            (vars(made) if is_field else made.__pydantic_extra__)["cls"] = fields["cls"]
            own = {k: vars(made)[k] for k in self.cls.model_fields}  # in their declared order
            object.__setattr__(made, "__dict__", own | vars(made))
        return made

    def _validate(self, fields: dict[str, Any], path: str) -> Any:
        given = {k: x for k, x in fields.items() if not _is_default(x, self._defaults.get(k, self))}
        made = self._whole.validate(
            given.get("root") if self.cls.__pydantic_root_model__ else given, path
        )
        if not isinstance(made, self.cls):
            raise misfit(f"{path}: the model {self.cls.__name__} is not fully defined")
        return made

    def make(self, sent: Sent, fields: dict[str, Any], path: str) -> Any:
        self._whole.refuse_imports(path)
        private, infos = fields.pop(PRIVATE, {}), self.cls.model_fields
        is_same = sent.detail == self.version
        has_same_rules = sent.detail.partition(" ")[0] == self._rules
        try:
            made = self._construct(fields, path) if is_same else self._validate(fields, path)
        except Exception:
            if is_same or not has_same_rules:
                raise
            # These validators have run at the sender, and do not take their own results.
            made = self._construct(fields, path)
        if has_same_rules:
            own = vars(made)
            own.update(
                {
                    k: x
                    for k, x in fields.items()
                    if k in infos and (is_same or _has_same_types(own[k], x))
                }
            )
        known = fields.keys() & {*infos, *(made.__pydantic_extra__ or ())}
        object.__setattr__(made, "__pydantic_fields_set__", known.difference(sent.unset))
        for name in private.keys() & self._private.keys():
            made.__pydantic_private__[name] = private[name]
        return made


def _has_same_types(validated: Any, sent: Any) -> bool:
    """Return False if pydantic has converted the value for another annotation."""
    if type(validated) is not type(sent):
        return False
    if type(sent) is dict:
        return _has_same_types(list(validated.items()), list(sent.items()))
    return type(sent) not in (list, tuple, set, frozenset) or all(
        map(_has_same_types, validated, sent)
    )


def _converts(annotations: Any, depth: int = 0) -> bool:
    """Return True if a part of these annotations may not take its own output."""
    for hint in annotations if depth < _MAX_DEPTH else ():
        marks = getattr(hint, "__metadata__", ())
        if getattr(hint, "__name__", "") == "Json" or any(
            hasattr(x, "__get_pydantic_core_schema__") for x in marks
        ):
            return True
        if _converts(
            [*get_args(hint), getattr(hint, "__value__", None)] if hint is not None else (),
            depth + 1,
        ):
            return True
    return False


def _constrained(info: Any) -> Any:
    """Return the annotation of a field with its bounds, and without its validators."""
    bounds = [x for x in info.metadata if type(x).__module__ == "annotated_types"]
    return Annotated[(info.annotation, *bounds)] if bounds else info.annotation
