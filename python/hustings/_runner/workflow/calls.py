"""Describes the calls of a workflow, and compares a call with its record."""

from __future__ import annotations

import contextlib
import enum
import functools
import inspect
import itertools
import re
import reprlib
import sys
from collections.abc import Iterator, Mapping
from types import BuiltinFunctionType, FunctionType, MethodType, ModuleType
from typing import Any, NamedTuple

from ... import _core
from ..._inspect.digests import stable
from ..._inspect.digests.hashing import hash_of
from ..._inspect.digests.released import arguments as released
from ..._inspect.names import SCALARS, in_one_line, is_task, unwrap
from ..._inspect.objects import SECRET, fields_of, is_mock, name_of, variables_of
from ..._inspect.signatures import signature_of
from ...errors import StepError, TaskTimeoutError

MAX_TEXT = 300
"""Characters of a call that are kept for people."""
MAX_NAME = 60
_MAX_ARGUMENTS = 40
"""Further ones are compared together."""
_MOCKS = "unittest.mock"
_DIGEST_BYTES = 12
_PYTHON = bytes(sys.version_info[:3])
_VARIADIC = inspect.CO_VARARGS | inspect.CO_VARKEYWORDS
GIVEN, AS_DEFAULT, OMITTED = range(3)


class Call(NamedTuple):
    """A call as the journal stores it. Later releases must read these fields."""

    kind: str
    name: str
    text: str
    module: str = ""
    arguments: Mapping[str, tuple[bytes, int]] = {}
    """The digest of each, and how it relates to its default."""
    attempts: int = 0
    failures: int = 0
    changed: str = ""
    """The arguments that the step has changed."""
    task_key: str = ""
    """Its idempotency key, if it may have run under the rules of tasks before."""
    is_awaited: bool = False
    """The step is a plain function that has returned an awaitable."""
    stale: str = ""
    """Only stored runs have it."""
    is_plain: bool = False
    """The step is known to be no ``async def``."""
    has_fitted: bool = False
    """Its result fitted the annotation of its function."""
    origin: bytes = b""
    """The key of the place from which its identity derives; empty: its own. See ``identities``."""
    replaces: bytes = b""
    """The identity and origin of the failed step in whose stead a forced resume has called it."""
    is_timed_out: bool = False
    """The ``timeout`` of the workflow has ended the last attempt of the step."""

    def encode(self) -> bytes:
        """Return it as the field ``call`` of an entry."""
        return _core.safe_dumps(tuple(self), "a call", 1 << 20)

    @classmethod
    def decode(cls, body: bytes) -> Call:
        """The reverse of ``encode``."""
        return cls(*_core.safe_loads(body)[: len(cls._fields)])

    def identity(self) -> bytes:
        """Return a digest that a new parameter with a default does not change."""
        given = (x[:_DIGEST_BYTES] for x, how in self.arguments.values() if how == GIVEN)
        return hash_of(self.name, given)

    def difference(self, recorded: Call) -> str | None:
        """Return how this call differs from a recorded one, if it does."""
        if (self.kind, recorded.kind, self.name) == ("named_step", "step", recorded.name):
            return None  # the remedy for a run that has paused at the arguments of a step
        both = f"the journal has {recorded.text}, and the code calls {self.text}"
        if (self.kind, self.name) != (recorded.kind, recorded.name):
            return both
        if (self.module == _MOCKS) != (recorded.module == _MOCKS):
            return None  # a test has begun or ended a patch, and a mock has no signature
        if self.module != recorded.module and not self._has_moved_from(recorded.module):
            return f"{both}, of {self.module} instead of {recorded.module}"
        names = ", ".join(self.other_arguments(recorded))
        return f"{both}, with another value of {names}"[: 3 * MAX_TEXT] if names else None

    def other_arguments(self, recorded: Call) -> list[str]:
        """Return the names of the arguments that differ."""
        now, then = dict(self.arguments), dict(recorded.arguments)
        for new, old in zip(self.arguments, recorded.arguments, strict=False):
            is_renamed = new not in recorded.arguments and old not in self.arguments
            if is_renamed and "**" not in new + old and _are_same(now[new][0], then[old][0]):
                del now[new], then[old]
        return [name.lstrip("*") for name in now | then if _differ(now.get(name), then.get(name))]

    def _has_moved_from(self, module: str) -> bool:
        first = self.name.partition(".")[0]
        there = getattr(sys.modules.get(module), first, None)
        return there is None or there is getattr(sys.modules.get(self.module), first, None)


def _differ(one: tuple[bytes, int] | None, other: tuple[bytes, int] | None) -> bool:
    if one and other:
        return not _are_same(one[0], other[0]) and not one[1] == other[1] == OMITTED
    return any(x and x[1] == GIVEN for x in (one, other))


def of_function(
    is_stable: bool,
    kind: str,
    fn: Any,
    args: tuple[Any, ...],
    kwargs: Mapping[str, Any],
    name: str = "",
    *,
    with_state: bool = True,
) -> Call:
    """Describe a step, or a child with this name. ``is_stable``: its run has stable digests.
    ``with_state``: ``self`` and the variables of a closure count. Raises ``StepError``."""
    given, fn = fn, unwrap(fn)
    is_secret = given is not fn and is_task(given) and not given._options.keep_arguments
    while isinstance(fn, functools.partial):
        fn, args, kwargs = unwrap(fn.func), (*fn.args, *args), {**fn.keywords, **kwargs}
    held: dict[str, Any] = {}
    if isinstance(fn, (MethodType, BuiltinFunctionType)):
        if not isinstance(fn.__self__, (ModuleType, type(None))):
            held["self"] = name_or_object(fn.__self__)
    elif type(inner := inspect.unwrap(fn)) is FunctionType:
        held = variables_of(inner)
    elif not (fn is None or isinstance(fn, type)):
        held["self"] = name_or_object(inner)
    held = held if with_state else {}
    bound = [*_bind(fn, args, kwargs), *((f"**{k}", x, _NONE) for k, x in held.items())]
    module = "" if name else str(getattr(fn, "__module__", None) or "")
    if not name and is_mock(fn):
        name, module = fn._extract_mock_name().rpartition(".")[2][-MAX_NAME:], _MOCKS
    call = _describe(is_stable, kind, name or name_of(fn)[-MAX_NAME:], bound, module)
    return call._replace(text=f"{kind} {call.name}(...)") if is_secret else call


def is_immutable(fn: Any, args: tuple[Any, ...], kwargs: Mapping[str, Any]) -> bool:
    """Return True if a step has nothing in its description that it could change."""
    if type(fn) is not FunctionType or fn.__closure__ or fn.__kwdefaults__ or vars(fn):
        return False
    return SCALARS.issuperset(map(type, (*args, *kwargs.values(), *(fn.__defaults__ or ()))))


def name_or_object(value: Any) -> Any:
    """Return the object of a method, or its name if its class's module has made it, as that of
    ``random.random`` does. Its state then counts as little as the globals of a function."""
    names = vars(sys.modules.get(type(value).__module__, inspect))
    return min((name for name, x in list(names.items()) if x is value), default=value)


def of_values(is_stable: bool, kind: str, name: str, /, **values: Any) -> Call:
    """Describe a call without a function."""
    return _describe(
        is_stable, kind, name, [(key, x, _NONE) for key, x in values.items() if x is not None]
    )


_NONE = inspect.Parameter.empty
_Bound = tuple[str, Any, Any]
"""Name, value and default of an argument; either of the last two may be ``_NONE``."""


def _bind(fn: Any, args: tuple[Any, ...], kwargs: Mapping[str, Any]) -> Iterator[_Bound]:
    if not kwargs and (parameters := _positional_parameters(fn, len(args))) is not None:
        yield from itertools.zip_longest(parameters[0], args, parameters[1], fillvalue=_NONE)
        return
    try:
        signature = signature_of(fn)
        given = signature.bind(*args, **kwargs).arguments
    except (TypeError, ValueError):  # it has no signature, or the call itself raises this
        yield from ((str(at + 1), x, _NONE) for at, x in enumerate(args))
        yield from ((f"**{name}", kwargs[name], _NONE) for name in sorted(kwargs))
        return
    for name, parameter in signature.parameters.items():
        if parameter.kind is parameter.VAR_KEYWORD:
            yield from ((f"**{k}", kwargs[k], _NONE) for k in sorted(given.get(name, ())))
        elif name in given or parameter.kind is not parameter.VAR_POSITIONAL:
            yield name, given.get(name, _NONE), parameter.default


def _positional_parameters(fn: Any, count: int) -> tuple[tuple[str, ...], tuple[Any, ...]] | None:
    """Return the names and defaults of an undecorated function that has only positional parameters
    and takes so many arguments. ``inspect`` would take a quarter of the time of a step."""
    if type(fn) is not FunctionType or vars(fn):
        return None
    code, defaults = fn.__code__, fn.__defaults__ or ()
    required = code.co_argcount - len(defaults)
    has_more = code.co_kwonlyargcount or code.co_flags & _VARIADIC
    if has_more or not 0 <= required <= count <= code.co_argcount:
        return None
    return code.co_varnames[: code.co_argcount], (_NONE,) * required + defaults


def _digest(value: Any, *, is_stable: bool) -> bytes:
    """With a lambda, the version of Python and a more exact digest follow the usual one."""
    if not is_stable:
        return released.Digester().of(value)[:_DIGEST_BYTES]
    digester = stable.Digester(for_replay=True)
    found = digester.of(value)[:_DIGEST_BYTES]
    if not digester.has_lambda:
        return found
    return found + _PYTHON + stable.Digester(for_replay=True, is_exact=True).of(value)[:8]


def _are_same(one: bytes, other: bytes) -> bool:
    version = slice(_DIGEST_BYTES, _DIGEST_BYTES + len(_PYTHON))
    end = None if one[version] == other[version] else _DIGEST_BYTES
    return one[:end] == other[:end]


def _describe(is_stable: bool, kind: str, name: str, bound: list[_Bound], module: str = "") -> Call:
    if len(bound) > _MAX_ARGUMENTS or any(len(x[0]) > MAX_NAME for x in bound):
        bound = [("arguments", {key: x for key, x, _ in bound if x is not _NONE}, _NONE)]
    arguments, shown = {}, []
    for key, value, default in bound:
        usual = b""
        if default is not _NONE:
            with contextlib.suppress(TypeError, RuntimeError):
                usual = _digest(default, is_stable=is_stable)
        if value is _NONE:
            arguments[key] = usual, OMITTED
            continue
        try:
            found = _digest(value, is_stable=is_stable)
        except TaskTimeoutError:
            raise
        except Exception as error:
            raise StepError(
                f"{kind} {name}: its argument {key.lstrip('*')} cannot be compared in a replay "
                f"({error}); give plain data, or use ctx.named_step"
            ) from error
        arguments[key] = found, AS_DEFAULT if found == usual else GIVEN
        shown.append(_brief.named(key.lstrip("*"), value, 2))
    text = in_one_line(f"{kind} {name}({', '.join(shown)})".removeprefix(f"{name} "))
    return Call(kind, name, text[:MAX_TEXT], module, arguments)


class _Brief(reprlib.Repr):
    """Shows the beginning of data. The ``repr`` of other objects may be slow or secret."""

    def named(self, name: Any, value: Any, level: int) -> str:
        """Show an argument, a field or an item."""
        name = name[:MAX_NAME] if isinstance(name, str) else self.repr1(name, 0)
        return f"{name}={'...' if SECRET.search(name) else self.repr1(value, level)}"

    def repr_dict(self, x: Any, level: int) -> str:
        items = itertools.islice(x.items(), self.maxdict if level > 0 else 0)
        shown = [self.named(name, value, level - 1) for name, value in items]
        return "{" + ", ".join(shown + ["..."] * (len(shown) < len(x))) + "}"

    def repr_int(self, x: int, level: int) -> str:
        return str(x) if x.bit_length() < 128 else "<int>"

    def repr_str(self, x: str, level: int) -> str:
        return super().repr_str(re.sub(r"://[^/@]+@", "://...@", x[:MAX_TEXT]), level)

    def repr_instance(self, x: Any, level: int) -> str:
        kind = type(x)
        if x is None or kind in (bool, float) or kind.__module__ in ("datetime", "decimal", "uuid"):
            return str(x)
        if isinstance(x, enum.Enum):
            return f"{kind.__name__}.{x.name}"
        public = {k: v for k, v in (fields_of(x) or {}).items() if not k.startswith("_")}
        return kind.__name__ + self.repr_dict(public, level) if public else f"<{kind.__name__}>"


_brief = _Brief()
