"""Dataclasses, enums, pydantic models, named tuples and zoned times in the codec ``"safe"``.

The sender describes such a value by names and fields (``describing``). The receiver builds it from
its own annotations (``building``), so no name from the network is ever imported. Other values never
load these modules.
"""

from __future__ import annotations

import functools
import importlib
import weakref
from collections.abc import Callable, Sequence
from typing import Any, NamedTuple

from ... import _core
from ..._base.attempt import Attempt
from ...errors import HustingsError, NotSerializableError
from .sent import JSON, PRIVATE, RESULT, Sent, is_misfit, misfit

__all__ = ["is_misfit"]

_MAX_COMPARED_BYTES = 1 << 20
declared: weakref.WeakValueDictionary[str, Callable[..., Any]] = weakref.WeakValueDictionary()
"""The functions of this process's tasks by name. A result names the task that returned it."""
shows_data = False
"""Set by the command, which has no classes and shows results as plain data."""


class Expected(NamedTuple):
    """What a receiver knows of a value."""

    what: str
    hint: Callable[[], Any]
    remedy: str


def declare(name: str, fn: Callable[..., Any]) -> None:
    """Build the results of this task by the annotation of ``fn``."""
    try:
        declared[name] = getattr(fn, "__func__", fn)
    except TypeError:  # it allows no weak reference
        return


def of_step(name: str, fn: Any, args: Sequence[Any]) -> Expected:
    """Return what is known of the result of a step."""
    if args and getattr(fn, "__module__", "") == "asyncio.threads":
        fn = args[0]
    return of_result(f"the result of step {name!r}", fn)


def of_signal(name: str, kind: Any) -> Expected:
    """Return what is known of the value of a signal."""
    return Expected(f"the value of signal {name!r}", lambda: kind, "give wait_for a type=")


def of_result(what: str, fn: Any) -> Expected:
    """Return what is known of the result of a function."""

    def hint() -> Any:
        return _module("hints").returned_by(fn)

    return Expected(what, hint, "annotate what the function returns")


# --- sending


def _describe(value: Any) -> Any:
    from .describing import describe

    return describe(value)


def dumps(value: Any, what: str, limit: int, expected: Expected | None = None) -> bytes:
    """Encode a value. Raise now if a receiver that expects the same could not build it."""
    try:
        return _core.safe_dumps(value, what, limit)
    except NotSerializableError:
        pass
    body = _core.safe_dumps(value, what, limit, _describe)
    if expected is not None:
        _build(_read(body, is_own=True), expected)
    return body


def dumps_result(value: Any, what: str, limit: int, attempt: Attempt) -> bytes:
    """Like ``dumps``, for a result or an item of this attempt."""
    try:
        return _core.safe_dumps(value, what, limit)
    except NotSerializableError:
        pass
    body = dumps(value, what, limit, of_result(what, attempt.function))
    named = Sent([RESULT, attempt.name], {"body": body})
    return _core.safe_dumps(named, what, limit, _describe)


def dumps_call(fn: Any, args: tuple[Any, ...], kwargs: dict[str, Any], limit: int) -> bytes:
    """Like ``dumps``, for arguments. ``fn`` is ``None`` if only its name is known."""
    try:
        return _core.safe_dumps_call(args, kwargs, limit)
    except NotSerializableError:
        pass
    body = _core.safe_dumps_call(args, kwargs, limit, _describe)
    if fn is not None:
        build_arguments(fn, *_read(body, is_own=True))
    return body


def without_defaults(args: tuple[Any, ...], kwargs: dict[str, Any]) -> Any:
    """Return typed arguments as data that a new field with a default does not change. ``None`` if
    they have no typed value, or are too large to be encoded once more."""
    try:
        body = _core.safe_dumps_call(args, kwargs, _MAX_COMPARED_BYTES, _describe)
        value, is_typed = loads(body)
    except HustingsError:
        return None
    return _without_defaults(value) if is_typed else None


def _without_defaults(value: Any) -> Any:
    if type(value) is Sent:
        given = {k: x for k, x in value.fields.items() if k not in value.defaults}
        name = value.name if value.is_record() else value.detail
        return name, *((k, _without_defaults(given[k])) for k in sorted(given))
    if type(value) is dict:
        return {repr(_without_defaults(k)): _without_defaults(x) for k, x in value.items()}
    if type(value) in (set, frozenset):
        return {repr(_without_defaults(x)) for x in value}
    return [_without_defaults(x) for x in value] if type(value) in (list, tuple) else value


# --- receiving


def _read(body: Any, *, is_own: bool = False) -> Any:
    from .zones import make

    return _core.safe_loads(body, functools.partial(make, is_own=is_own))


def _named(value: Any) -> tuple[str, Any]:
    is_named = type(value) is Sent and value.kind == RESULT
    return (value.name, _read(value.fields.get("body", b""))) if is_named else ("", value)


def loads(body: Any) -> tuple[Any, bool]:
    """Decode a value, and return whether it has parts that must be built."""
    try:
        return _core.safe_loads(body), False
    except ValueError:
        pass
    return _named(_read(body))[1], True


def loads_as(body: Any, expected: Expected) -> Any:
    """Decode a value, and build it."""
    value, is_typed = loads(body)
    return _build(value, expected) if is_typed else value


def to_type(value: Any, expected: Expected | None) -> Any:
    """Return a signal as its ``type``, or raise. JSON is converted into classes that it lacks."""
    if expected is None or (hint := expected.hint()) is None:
        return value
    if fits(value, expected, is_exact=True):
        return value
    is_plain = type(value) in (dict, list, str, int, float)
    if is_plain and not _module("fitting").is_json(hint):
        built = _module("building").from_json(value, hint, expected.what)
        if built is not value:
            return built
    raise misfit(
        f"{expected.what} is a {type(value).__name__} that does not fit {show_hint(expected)}"
    )


def from_plain(value: Any, expected: Expected | None) -> Any:
    """Like ``to_type``, for stored runs: most values that do not fit stay as they are."""
    if expected is None or expected.hint() is None:
        return value
    from .building import from_json
    from .fitting import is_json

    if type(value) not in (dict, list, str, int, float) or is_json(expected.hint()):
        return value
    try:
        return value if fits(value, expected) else from_json(value, expected.hint(), expected.what)
    except NotSerializableError:
        if type(value) in (dict, list):
            raise
        return value  # released programs send words such as "stop" to a typed wait


def unbuilt_argument(fn: Any, args: Sequence[Any], kwargs: dict[str, Any]) -> str:
    """Describe the first argument that is plain data where an enum or a record is annotated."""
    from .fitting import needs_class
    from .hints import of_parameter, parameter_at

    given: list[tuple[int | str, Any]] = [*enumerate(args), *kwargs.items()]
    for at, value in given:
        hint = of_parameter(fn, name := parameter_at(fn, at))
        if cls := needs_class(value, hint):
            return f"{name} has plain data, which would not arrive as {cls.__name__}"
    return ""


def as_json(value: Any) -> Any:
    """Return an argument that its receiver converts by the annotation of its parameter."""
    return Sent([JSON, "JSON value"], {"value": value})


def fits(value: Any, expected: Expected | None, *, is_exact: bool = False) -> bool:
    """Return False if the annotation rules the value out."""
    try:
        return expected is None or _module("fitting").fits(value, expected.hint(), is_exact)
    except (AttributeError, NameError, RecursionError, TypeError):
        return True  # such as a class that refuses `issubclass`


@functools.cache
def _module(name: str) -> Any:
    """An import statement would take longer than the check of each step."""
    return importlib.import_module(f"{__name__}.{name}")


def show_hint(expected: Expected | None) -> str:
    """Return an annotation for people."""
    hint = None if expected is None else expected.hint()
    return hint.__name__ if isinstance(hint, type) and not hasattr(hint, "__args__") else str(hint)


def loads_result(body: Any) -> Any:
    """The reverse of ``dumps_result``."""
    try:
        return _core.safe_loads(body)
    except ValueError:
        pass
    name, value = _named(_read(body))
    if shows_data:
        return as_data(value)
    if (fn := declared.get(name)) is None:
        return _build(
            value, Expected("result", lambda: Any, f"import the module of the task {name!r} here")
        )
    return _build(value, of_result("result", fn))


def loads_call(name: str, body: Any) -> tuple[Any, Any]:
    """Return the stored arguments of a task; as plain data if this process cannot build them."""
    (args, kwargs), is_typed = loads(body)
    try:
        return build_arguments(declared.get(name), args, kwargs) if is_typed else (args, kwargs)
    except NotSerializableError:
        return as_data(args), as_data(kwargs)


def build_arguments(
    fn: Any, args: Sequence[Any], kwargs: dict[str, Any]
) -> tuple[list[Any], dict[str, Any]]:
    """Build the arguments of a call by the annotations of ``fn``."""
    from .hints import of_parameter, parameter_at

    def build(at: int | str, value: Any) -> Any:
        name = parameter_at(fn, at)
        what = f"argument {at!r}" if isinstance(at, str) else f"args[{at}]"
        remedy = (
            f"annotate the parameter {name!r}" if name else "the function has no such parameter"
        )
        try:
            return _build(value, Expected(what, functools.partial(of_parameter, fn, name), remedy))
        except NotSerializableError as error:
            raise misfit(
                str(error) if remedy in str(error) else f"{error} (parameter {name!r})"
            ) from None

    return [build(*x) for x in enumerate(args)], {k: build(k, x) for k, x in kwargs.items()}


def _build(value: Any, expected: Expected) -> Any:
    from .building import Builder

    return Builder(expected.remedy).build(value, [expected.hint()], expected.what)


def as_data(value: Any) -> Any:
    """Return a decoded value with dicts in the place of objects."""
    if type(value) is Sent:
        return as_data(
            {k: x for k, x in value.fields.items() if k != PRIVATE}
            if value.is_record()
            else value.fields.get("value", value.detail)
        )
    if type(value) is dict:
        return {str(as_data(k)) if type(k) is Sent else k: as_data(x) for k, x in value.items()}
    return [as_data(x) for x in value] if type(value) in (list, tuple, set, frozenset) else value
