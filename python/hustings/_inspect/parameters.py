"""The names of a function's parameters. They travel with a call, so that its arguments keep their
meaning where other code runs it."""

from __future__ import annotations

import functools
import inspect
from collections.abc import Callable, Sequence
from types import FunctionType, MethodType
from typing import Any

from .._base.attempt import Attempt
from .names import unwrap
from .signatures import signature_of

_REST = "*"
"""Stands for ``*args``, whatever its name is."""
_MAX_TEXTS = 4096
_texts: dict[tuple[object, bool], str] = {}
"""By the code of a function, and whether it is bound. ``inspect`` is too slow for each call."""


def target_of(fn: Any) -> Any:
    """Return the callable that gets the arguments of a task."""
    return getattr(fn := unwrap(fn), "_hustings_target", fn)


def is_chunk(fn: object) -> bool:
    """Return True if ``fn`` makes several calls of its ``function``."""
    return hasattr(type(fn), "_hustings_chunk")


def callee_of(fn: Any) -> tuple[Any, int]:
    """Return the callable behind chunks and partials, and how many arguments these put first."""
    fn, fixed = unwrap(fn.function if is_chunk(fn) else fn), 0
    while isinstance(fn, functools.partial):
        fn, fixed = unwrap(fn.func), fixed + len(fn.args)
    return target_of(fn), fixed


def parameters_of(fn: Any) -> str:
    """Return the names of a task's parameters, as ``(a, *rest, b)``; empty if they are unknown."""
    inner = callee = callee_of(fn)[0]
    if is_bound := type(inner) is MethodType:
        inner = inner.__func__
    elif is_bound := type(type(inner).__call__) is FunctionType and not _is_disguised(inner):
        inner = type(inner).__call__
    if type(inner) is not FunctionType or _is_disguised(inner):
        return text_of(callee)
    if (text := _texts.get(key := (inner.__code__, is_bound))) is None:
        if len(_texts) >= _MAX_TEXTS:
            _texts.clear()
        text = _texts[key] = text_of(callee)
    return text


def _is_disguised(fn: object) -> bool:
    return hasattr(fn, "__wrapped__") or hasattr(fn, "__signature__")


def text_of(callee: Any) -> str:
    """Like ``parameters_of``, but without the parameters that a partial fills."""
    try:
        parameters = signature_of(callee).parameters.values()
    except Exception:  # not everything has a signature
        return ""
    return str(inspect.Signature([inspect.Parameter(x.name, x.kind) for x in parameters]))


def _read(text: str) -> tuple[list[str], set[str]]:
    """Return the names that take arguments by position, in their order, and all names."""
    words = [x for x in text[1:-1].split(", ") if x not in ("", "/") and x[:2] != "**"]
    star = next((at for at, word in enumerate(words) if word[0] == "*"), len(words))
    order = [*words[:star], *(_REST for word in words[star : star + 1] if word != "*")]
    return order, {*order, *words[star + 1 :]}


def rebind(
    former: str, fn: Any, args: Sequence[Any], kwargs: dict[str, Any]
) -> tuple[Sequence[Any], dict[str, Any]]:
    """Return the arguments for ``fn`` of a call that was made for the parameters ``former``.

    Each goes to the parameter of its name, and that of a renamed parameter keeps its position.
    Raises ``TypeError`` if one has no certain place.
    """
    if not former or (present := parameters_of(fn)) in ("", former):
        return args, kwargs
    (old, old_names), (new, new_names) = _read(former), _read(present)
    callee, fixed = callee_of(fn)
    has_moved = any(x in new_names and new[at : at + 1] != [x] for at, x in enumerate(old))

    def refuse(reason: object) -> TypeError:
        return TypeError(f"the call was made for {former}, and this code has {present}: {reason}")

    if new_names - old_names and (gone := kwargs.keys() & old_names - new_names):
        raise refuse(f"no parameter is called {min(gone)}")
    placed = []
    for at, value in enumerate([*[None] * fixed, *args]):
        if (name := _at(old, at)) not in new_names:
            # After a move, a new name at this position may as well be a new parameter.
            is_certain = (renamed := _at(new, at)) and name and len(old) == len(new)
            # So may one with a default, if parameters were added.
            may_be_new = has_moved or (len(new) > len(old) and _has_default(callee, renamed))
            if renamed in old_names or (may_be_new and not is_certain):
                raise refuse(f"argument {at + 1} has no certain place")
            name = renamed
        placed.append((name, value))
    if not has_moved:
        return args, kwargs
    try:
        given, kwargs = _arrange(signature_of(callee), placed, kwargs)
    except TypeError as error:
        raise refuse(error) from None
    if any(placed[at][0] != _at(new, at) for at in range(fixed)):
        raise refuse("an argument of its partial has moved")
    return given[fixed:], kwargs


def _has_default(callee: Any, name: str) -> bool:
    found = signature_of(callee).parameters.get(name)
    return found is not None and found.default is not found.empty


def _at(order: list[str], position: int) -> str:
    return order[position] if position < len(order) else _REST * (_REST in order)


def _arrange(
    signature: inspect.Signature, placed: list[tuple[str, Any]], kwargs: dict[str, Any]
) -> tuple[list[Any], dict[str, Any]]:
    """Pass arguments by position up to the first gap, and the others by name."""
    named = {name: value for name, value in placed if name != _REST}
    rest, given = [value for name, value in placed if name == _REST], []
    for x in signature.parameters.values():
        if x.kind >= x.VAR_POSITIONAL:
            break
        if x.name in named:
            given.append(named.pop(x.name))
        elif rest or x.kind == x.POSITIONAL_ONLY:
            raise TypeError(f"it has no argument for {x.name}")
        else:
            break
    # A decorator that adds arguments shifts all positions. Then the others do not suffice.
    signature.bind(*given, *rest, **named, **kwargs)
    return [*given, *rest], {**named, **kwargs}


def adapt(fn: Callable[..., Any], attempt: Attempt | None) -> Callable[..., Any]:
    """Return what calls ``fn`` with arguments for the parameters that the attempt names."""
    if attempt is None or not attempt.parameters or attempt.parameters == parameters_of(fn):
        return fn

    def call(*args: Any, **kwargs: Any) -> Any:
        try:
            moved, kwargs = rebind(attempt.parameters, fn, args, kwargs)
        except TypeError as error:
            attempt.unbuilt = error
            raise
        return fn(*moved, **kwargs)

    return call
