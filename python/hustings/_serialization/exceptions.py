"""Carries exceptions between processes. They are rebuilt without calling their ``__init__``, which
may take other arguments than those an exception keeps."""

from __future__ import annotations

import builtins
import contextlib
import math
import pickle
import sys
from collections import deque
from collections.abc import Callable, Iterator, Mapping
from types import GetSetDescriptorType, MemberDescriptorType
from typing import Any

from .. import _core
from .._base.stored_names import pin_module
from ..errors import RemoteTaskError

MAX_TEXT = 1000
"""Longest text, in characters, in the place of an attribute that cannot travel."""
MAX_DATA = 32 << 10
"""Largest exception, in bytes, where pickle is refused."""
_OWN_WAYS = ("__reduce__", "__reduce_ex__", "__getstate__", "__setstate__")
_SLOTS = (MemberDescriptorType, GetSetDescriptorType)
_LEFT_OUT = ("args", "obj", "characters_written")
"""Built-in attributes that do not travel as such."""
_GROUP: Any = getattr(builtins, "BaseExceptionGroup", ())
"""The class of exception groups; Python 3.10 has none."""


def reduce(error: BaseException, travels: Callable[[Any], bool]) -> Any:
    """Returns a reducer for pickle, or ``NotImplemented`` if the exception's own one works.

    Attributes for which ``travels`` is false arrive as text, and a note says so.
    """
    if _says_how(type(error)) and _is_faithful(error):
        return NotImplemented
    args, attributes, cause = parts(error)
    replaced = []

    def carry(name: str, value: Any) -> Any:
        if travels(value):
            return value
        replaced.append(f"{name} ({type(value).__qualname__})")
        return _text(value)

    # Members of a group are reduced one by one. The caller refuses texts that are too long.
    if not isinstance(error, _GROUP):
        args = tuple(
            x if isinstance(x, (str, bytes)) else carry(f"args[{at}]", x)
            for at, x in enumerate(args)
        )
    attributes = {name: carry(name, value) for name, value in attributes.items()}
    if replaced and isinstance(notes := attributes.get("__notes__", []), list):
        note = f"hustings: too large or not picklable, so sent as text: {', '.join(replaced)}"
        attributes["__notes__"] = [*notes, note[:MAX_TEXT]]
    return make, (type(error), args), {"attributes": attributes, "cause": cause}, None, None, fill


def parts(
    error: BaseException,
) -> tuple[tuple[Any, ...], dict[str, Any], BaseException | None]:
    """Returns the arguments, the attributes and the cause of an exception."""
    args = _builtin_base(type(error)).__reduce__(error)[1]
    assert isinstance(args, tuple)
    if isinstance(error, _GROUP):
        args = error.message, list(error.exceptions)
    attributes = dict(vars(error))
    for cls in type(error).__mro__:
        if cls is _GROUP:
            continue  # Its attributes are the arguments.
        for name, member in vars(cls).items():
            is_slot = isinstance(member, _SLOTS)
            if is_slot and not name.startswith("__") and name not in _LEFT_OUT:
                value = getattr(error, name, None)
                if value is not None:
                    attributes.setdefault(name, value)
    cause = error.__cause__
    return args, attributes, cause if isinstance(cause, Exception) else None


def make(cls: type[BaseException], args: tuple[Any, ...]) -> BaseException:
    """Makes an exception without its attributes, and without calling its own ``__init__``."""
    base: Any = _builtin_base(cls)
    made: BaseException = base.__new__(cls, *args)
    base.__init__(made, *args)
    return made


def fill(error: BaseException, state: Mapping[str, Any]) -> None:
    """Sets the attributes and the cause."""
    for name, value in state["attributes"].items():
        if name.startswith("__") and name not in ("__notes__", FIELDS):
            continue
        if isinstance(getattr(type(error), name, None), _SLOTS):
            with contextlib.suppress(AttributeError, TypeError):  # some cannot be set
                setattr(error, name, value)
        else:
            vars(error)[name] = value
    error.__cause__ = state["cause"]


DATA = b"\0"
"""First byte of an exception that travels as data. No pickle begins with it."""
_LINKED = "__linked__"
"""Name, among the attributes, of the table of members and causes. ``fill`` skips such names, so
releases that do not know the table can read the rest."""
FIELDS = "__fields__"
"""The same for what only a parent workflow reads; see ``plain_errors``."""
_NAMED = "__named__"
_NAMED_END = b"\xa9__named__\xc3"
"""That attribute with the value ``True``, in msgpack."""
_TABLE_BYTES, _NUMBER_BYTES = 100, 5
"""Most bytes that an empty table takes, and each number in it."""


def as_data(error: Exception) -> bytes:
    """Encodes an exception where pickle is refused. It keeps the attributes that are data, and as
    many members and causes as fit into ``MAX_DATA``."""
    rows = _table(error)
    _, _, args, attributes = rows[0][:4]
    if len(rows) > 1:
        rows[0][:4] = "", "", [], {}
        attributes[_LINKED] = rows
    return DATA + _core.safe_dumps([args, attributes], "", MAX_DATA)


def mark_as_named(body: bytes) -> bytes:
    """Note in an encoded exception that the project has its class under its name.

    Readers skip the note: in data it is the last attribute, and pickle ignores trailing bytes.
    """
    if not body.startswith(DATA):
        return body and body + _NAMED_END
    args, attributes = _core.safe_loads(body[len(DATA) :])
    return DATA + _core.safe_dumps([args, attributes | {_NAMED: True}], "", 4 * MAX_DATA)


def is_marked_as_named(body: bytes) -> bool:
    """Return True for the result of ``mark_as_named``."""
    return body.endswith(_NAMED_END)


def from_data(type_name: str, body: bytes) -> Exception | None:
    """Decodes an exception without running code of its class.

    Returns ``None`` if this process has not imported the class. Members and causes of classes that
    it has not imported become a ``RemoteTaskError``.
    """
    if known_class(type_name) is None or not body.startswith(DATA):
        return None
    args, attributes = _core.safe_loads(body[len(DATA) :])
    rows = attributes.pop(_LINKED, None) or [["", "", [], {}, None, []]]
    rows[0][:4] = type_name, "", args, attributes
    made: dict[int, Exception] = {}

    def build(number: int) -> Exception:
        if number not in made:
            members = [build(member) for member in rows[number][5]]
            try:
                made[number] = _from_row(rows[number], members)
            except Exception:
                if number == 0:
                    raise
                made[number] = _in_words(rows[number])
        return made[number]

    # A group needs its members first, and most of them are further down.
    for number in reversed(range(len(rows))):
        build(number)
    for number, row in enumerate(rows):
        if row[4] is not None:
            made[number].__cause__ = made[row[4]]
    return made[0]


def _table(error: Exception) -> list[list[Any]]:
    """Describes an exception, its members and its causes, one a row: class, text, arguments,
    attributes, and the numbers of the rows of its cause and of its members."""
    kept: list[BaseException] = []
    rows: list[list[Any]] = []
    room: float = MAX_DATA - _TABLE_BYTES
    for found in _linked(error):
        row = _row(found)
        room -= _size(row) + _NUMBER_BYTES * (len(_members(found)) + 3)
        if room < 0 and rows:
            break
        kept.append(found)
        rows.append(row)
    numbers = {id(found): number for number, found in enumerate(kept)}
    for found, row in zip(kept, rows, strict=True):
        members = [numbers[id(x)] for x in _members(found) if id(x) in numbers]
        is_whole = len(members) == len(_members(found))
        row += [numbers.get(id(found.__cause__)), members if is_whole else []]
    return rows


def _linked(error: BaseException) -> Iterator[BaseException]:
    """Yields the exception, its members and its causes, each once. Members come first, because a
    group cannot be made without them."""
    seen = {id(error)}
    members, causes = deque([error]), deque[BaseException]()
    while members or causes:
        found = (members or causes).popleft()
        yield found
        for others, queue in ((_members(found), members), ((found.__cause__,), causes)):
            for other in others:
                if isinstance(other, Exception) and id(other) not in seen:
                    seen.add(id(other))
                    queue.append(other)


def _members(error: BaseException) -> tuple[BaseException, ...]:
    return tuple(error.exceptions) if isinstance(error, _GROUP) else ()


def _row(error: BaseException) -> list[Any]:
    args, attributes, _ = parts(error)
    carried = [x if _is_data(x) else _text(x) for x in (args[:1] if _members(error) else args)]
    kept = {name: value for name, value in attributes.items() if _is_data(value)}
    text: str | None = ""
    with contextlib.suppress(Exception):
        text = str(error)[:MAX_TEXT].encode("utf-8", "backslashreplace").decode()
    if carried and isinstance(carried[0], str) and carried[0] == text:
        text = None  # It travels only once.
    return [f"{type(error).__module__}.{type(error).__qualname__}", text, carried, kept]


def _from_row(row: list[Any], members: list[Exception]) -> Exception:
    type_name, _, args, attributes = row[:4]
    cls = known_class(type_name)
    if cls is None:
        return _in_words(row)
    made = make(cls, (*args, members) if members else tuple(args))
    fill(made, {"attributes": attributes, "cause": None})
    assert isinstance(made, Exception)
    return made


def _in_words(row: list[Any]) -> Exception:
    type_name, text, args = row[:3]
    return RemoteTaskError(type_name, args[0] if text is None else text)


def _size(value: Any) -> float:
    """Returns the bytes of a value as data; infinite if it is not data or too large."""
    try:
        return len(_core.safe_dumps(value, "", MAX_DATA))
    except Exception:
        return math.inf


def _is_data(value: Any) -> bool:
    # In the table it lies five levels deep, and data has a greatest depth.
    return _size([[[[[value]]]]]) <= MAX_DATA


def known_class(type_name: str) -> type[Exception] | None:
    """Looks up an exception class among the modules that are imported already."""
    module, _, name = type_name.rpartition(".")
    found = getattr(sys.modules.get(module), name, None)
    return found if isinstance(found, type) and issubclass(found, Exception) else None


def _builtin_base(cls: type) -> Any:
    return next(c for c in cls.__mro__ if c.__module__ == "builtins")


def _says_how(cls: type) -> bool:
    """Returns True if the class has a reducer of its own."""
    owners = (c for c in cls.__mro__ if any(way in vars(c) for way in _OWN_WAYS))
    return next(owners).__module__ != "builtins"


def _is_faithful(error: BaseException) -> bool:
    try:
        copy = pickle.loads(pickle.dumps(error, 5))
        return type(copy) is type(error) and str(copy) == str(error)
    except Exception:
        return False


def _text(value: Any) -> str:
    try:
        return repr(value)[:MAX_TEXT]
    except Exception:
        return f"<{type(value).__qualname__}>"


def causes(error: BaseException) -> list[BaseException]:
    """Returns the exception, its cause, the cause of that, and so on."""
    found = [error]
    while (cause := found[-1].__cause__) is not None and cause not in found:
        found.append(cause)
    return found


pin_module(__name__, "hustings.exceptions")
