"""Converts an exception for a workflow to plain data and back, with the fields of what it holds.

Each value becomes a list that begins with its kind.
"""

from __future__ import annotations

import contextlib
import enum
import json
import re
from collections.abc import Iterator, Mapping
from email.message import Message
from typing import Any, NoReturn

from .. import _core
from .._inspect.names import class_names
from .._inspect.objects import SECRET
from ..errors import RemoteTaskError, StepError
from . import exceptions
from .typed import hints

_HEADERS = re.compile("header|hdrs")
MAX_VALUE_BYTES = 16 << 10
MAX_VALUES = 2_000
MAX_BYTES = 256 << 10
_MAX_DEPTH = 8
_MAX_OBJECTS = 3
"""How deeply the objects in an exception are followed."""
_PROPERTIES = (
    "status_code",
    "status",
    "code",
    "reason",
    "reason_phrase",
    "url",
    "ok",
    "is_error",
    "is_client_error",
    "is_server_error",
)
"""Properties that are read; others may use the network."""


def describe(error: BaseException) -> list[Any]:
    """Return an exception as plain data."""
    return _Describer().of(error, (), 0)


def add_fields(body: bytes, error: BaseException) -> bytes:
    """Add to the result of ``exceptions.as_data`` the attributes that it lacks, for a parent."""
    with contextlib.suppress(Exception):
        args, kept = _core.safe_loads(body.removeprefix(exceptions.DATA))
        describer = _Describer(exceptions.MAX_DATA // 4)
        lacking = (x for x in exceptions.parts(error)[1].items() if x[0] not in kept)
        if fields := {name: describer.of(value, (name,), 0) for name, value in lacking}:
            whole = [args, kept | {exceptions.FIELDS: fields}]
            return exceptions.DATA + _core.safe_dumps(whole, "", 2 * exceptions.MAX_DATA - 1)
    return body


def restore_fields(error: BaseException, *, has_enums: bool = False) -> None:
    """Give the exception of a child the attributes of ``add_fields``."""
    for name, described in vars(error).pop(exceptions.FIELDS, {}).items():
        described = with_enums(described, hints.enums_of(type(error))) if has_enums else described
        vars(error).setdefault(name, rebuild(described, f"error.{name}"))


def restore_text(error: BaseException) -> None:
    """Like ``restore_fields``, if the exception cannot be printed without them."""
    if not _text(error):
        restore_fields(error)


class _Describer:
    def __init__(self, room: int = MAX_BYTES) -> None:
        self._values, self._bytes, self._secrets = MAX_VALUES, room, 0

    def of(self, value: Any, path: tuple[str, ...], objects: int) -> list[Any]:
        """``path``: the names that lead to the value. ``objects``: how many of them are fields."""
        self._values -= 1
        if _is_secret(path):
            self._secrets += 1
        elif len(path) <= _MAX_DEPTH and (len(path) < 2 or min(self._values, self._bytes) > 0):
            with contextlib.suppress(Exception):
                if not isinstance(value, enum.Enum):
                    return self._of(value, path, objects)
                # Stored errors may lack the last part.
                names = {"enum": type(value).__name__, "member": value.name}
                return [*self._of(value.value, path, objects), names]
        return ["dropped"]

    def _of(self, value: Any, path: tuple[str, ...], objects: int) -> list[Any]:
        if isinstance(value, BaseException):
            return self._of_error(value, path)
        if type(value) in (list, tuple) and len(value) < MAX_VALUES:
            return [type(value).__name__, [self.of(x, (*path, ""), objects) for x in value]]
        if isinstance(value, (Mapping, Message)) and len(value) < MAX_VALUES:
            items = [
                (self._plain(k), self.of(x, (*path, str(k)), objects)) for k, x in value.items()
            ]
            return [
                "headers" if _HEADERS.search(path[-1]) and type(value) is not dict else "dict",
                items,
            ]
        try:
            return ["plain", self._plain(value)]
        except TypeError:
            if objects >= _MAX_OBJECTS or callable(value) or type(value) is _Dropped:
                raise
        secrets, kind = self._secrets, type(value)
        fields = {k: self.of(x, (*path, k), objects + 1) for k, x in _fields(value)}
        has_text = self._secrets == secrets and "__str__" in vars(kind)
        return ["object", _text(value) if has_text else f"<{kind.__name__}>", fields]

    def _of_error(self, error: Any, path: tuple[str, ...]) -> list[Any]:
        args, attributes, cause = exceptions.parts(error)
        if hasattr(error, "from_exception_data"):  # of pydantic, which has no constructor
            args = error.title, error.errors(include_context=False, include_url=False)
        return [
            "error",
            class_names(type(error)),
            _text(error),
            [self.of(_cut(x), (*path, ""), 0) for x in args],
            {name: self.of(x, (*path, name), 0) for name, x in attributes.items()},
            self.of(cause, (*path, ""), 0),
        ]

    def _plain(self, value: Any) -> Any:
        value = value.value if isinstance(value, enum.Enum) else value
        value = str.__str__(value) if isinstance(value, str) else value
        self._bytes -= len(_core.safe_dumps(value, "", MAX_VALUE_BYTES))
        return value


def _is_secret(path: tuple[str, ...]) -> bool:
    """Headers are kept only of responses, and the body of no request."""
    *above, name = [x.lower() for x in ("", *path)]
    if any("request" in x for x in (*above, name)) and (
        "header" in name or name in ("body", "text")
    ):
        return True
    return len(path) > 1 and bool(
        SECRET.search(name) or ("header" in name and "resp" not in above[-1])
    )


def _fields(value: Any) -> Iterator[tuple[str, Any]]:
    kind = type(value)
    names = [*_PROPERTIES, *getattr(value, "__dict__", ()), *getattr(kind, "_fields", ())]
    names += [name for base in kind.__mro__ for name in vars(base).get("__slots__", ())]
    names += ["text"] * isinstance(getattr(value, "_content", None), bytes)
    for name in dict.fromkeys(x for x in names if not x.startswith("_")):
        with contextlib.suppress(Exception):
            yield name, getattr(value, name)


def _cut(value: Any) -> Any:
    return _text(value) if isinstance(value, str) and not isinstance(value, enum.Enum) else value


def _text(value: Any) -> str:
    with contextlib.suppress(Exception):
        return str(value)[: MAX_VALUE_BYTES // 8].encode("utf-8", "backslashreplace").decode()
    return ""


def with_enums(described: list[Any], enums: Mapping[str, Any] = {}) -> list[Any]:
    """Put in the members of those enums that the class of their exception annotates.

    Raises ``LookupError`` if a member is gone.
    """
    kind, *parts = described
    names = parts[-1] if len(parts) == (3 if kind == "object" else 2) else {}
    if (cls := enums.get(names.get("enum", ""))) is not None:
        with contextlib.suppress(ValueError):
            # A combination of flags has no name of its own.
            is_named = names["member"] in cls.__members__
            return ["plain", cls[names["member"]] if is_named else cls(rebuild(described))]
        raise LookupError(f"an error with {names['enum']}.{names['member']}")
    if kind in ("list", "tuple"):
        return [kind, [with_enums(x, enums) for x in parts[0]]]
    if kind == "dict":
        return [kind, [(k, with_enums(x, enums)) for k, x in parts[0]]]
    if kind != "error":
        return described
    classes, text, args, attributes, cause = parts
    enums = hints.enums_of(next(filter(None, map(_imported_class, classes)), object))
    attributes = {name: with_enums(x, enums) for name, x in attributes.items()}
    return [
        kind,
        classes,
        text,
        [with_enums(x, enums) for x in args],
        attributes,
        with_enums(cause),
    ]


def rebuild(described: list[Any], path: str = "error") -> Any:
    """The reverse of ``describe``."""
    kind, *parts = described
    if kind == "plain":
        return parts[0]
    if kind in ("list", "tuple"):
        items = [rebuild(x, f"{path}[{at}]") for at, x in enumerate(parts[0])]
        return items if kind == "list" else tuple(items)
    if kind in ("dict", "headers"):
        found = {key: rebuild(x, f"{path}[{key!r}]") for key, x in parts[0]}
        return found if kind == "dict" else _Headers(found)
    if kind == "object":
        return _Fields(
            path,
            parts[0],
            {k: rebuild(x, f"{path}.{k}") for k, x in parts[1].items() if x[0] != "dropped"},
        )
    return _rebuild_error(path, *parts) if kind == "error" else _Dropped(path, "<not stored>", {})


def _rebuild_error(
    path: str,
    names: tuple[str, ...],
    text: str,
    args: list[Any],
    attributes: dict[str, Any],
    cause: list[Any],
) -> BaseException:
    given = tuple(rebuild(x, f"{path}.args[{at}]") for at, x in enumerate(args))
    state = {
        "attributes": {name: rebuild(x, f"{path}.{name}") for name, x in attributes.items()},
        "cause": rebuild(cause, f"{path}.__cause__") if cause[0] == "error" else None,
    }
    # No handler can name a class that is not imported, so its base class takes the same branches.
    for cls in filter(None, map(_imported_class, names)):
        with contextlib.suppress(Exception):
            made: BaseException = _make(cls, given)
            exceptions.fill(made, state)
            return made
    return RemoteTaskError(names[0], text)


def _make(cls: Any, args: tuple[Any, ...]) -> Any:
    if hasattr(cls, "from_exception_data"):
        custom = _imported_class(f"{cls.__module__}.PydanticCustomError")
        rows = [
            {"type": custom(x["type"], x["msg"]), "loc": x["loc"], "input": x["input"]}
            for x in args[1]
        ]
        return cls.from_exception_data(args[0], rows)
    try:
        return exceptions.make(cls, args)
    except TypeError:  # a class of an extension module
        made = cls.__new__(cls, *args)
        made.args = args
        return made


def _imported_class(name: str) -> Any:
    """Return the latest class of this name, which may be defined in a class or a function."""
    if found := exceptions.known_class(name):
        return found
    ahead: list[type] = [Exception]
    while ahead:
        cls = ahead.pop()
        if class_names(cls)[0] == name:
            return cls
        ahead += type.__subclasses__(cls)
    return None


class _Fields:
    """Stands for an object that an exception held."""

    def __init__(self, path: str, text: str, fields: dict[str, Any]) -> None:
        vars(self).update(fields, _path=path, _text=text)

    def __repr__(self) -> str:
        return str(self._text)

    def __getattr__(self, name: str) -> Any:
        if name.startswith("_"):
            raise AttributeError(name)
        if name == "json" and "text" in vars(self):  # as for a response
            return lambda: json.loads(self.text)
        _refuse(f"{self._path}.{name}")

    def _refuse(self, *_: object) -> NoReturn:
        _refuse(f"more than the plain fields of {self._path}")

    __eq__ = __lt__ = __le__ = __gt__ = __ge__ = __len__ = __iter__ = _refuse
    __getitem__ = __contains__ = __int__ = __float__ = _refuse
    __hash__ = object.__hash__

    def __bool__(self) -> bool:
        return bool(vars(self).get("ok", True))  # as for a response of requests


class _Dropped(_Fields):
    """Stands for a value of which nothing was stored."""

    def __bool__(self) -> bool:
        _refuse(self._path)


def _refuse(what: str) -> NoReturn:
    # `getattr` with a default would hide an AttributeError.
    raise StepError(
        f"{what} was not stored with the exception; catch that inside of the step or child, "
        "and return or raise what the workflow needs"
    )


class _Headers(Mapping[str, Any]):
    def __init__(self, items: dict[str, Any]) -> None:
        self._items = {name.lower(): value for name, value in items.items()}

    def __getitem__(self, name: str) -> Any:
        return self._items[name.lower()]

    def __iter__(self) -> Iterator[str]:
        return iter(self._items)

    def __len__(self) -> int:
        return len(self._items)
