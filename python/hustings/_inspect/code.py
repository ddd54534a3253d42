"""Finds the names that the code of one function reads and writes."""

from __future__ import annotations

import dis
import functools
import importlib.util
import re
import types
from collections.abc import Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from types import CodeType, FunctionType
from typing import Any

MAX_SCANNED = 4096
"""Code objects whose result is cached."""
MAX_EXPRESSION = 4096
"""Characters of a global that may hold an expression."""

Path = tuple[str | tuple[str], ...]
"""A global, then attributes and keys: ``("settings", "CONFIG", ("rate",))``."""

_GLOBAL = ("LOAD_GLOBAL", "LOAD_NAME")
_GLOBAL_WRITES = ("STORE_GLOBAL", "DELETE_GLOBAL")
_IMPORT = dis.opmap["IMPORT_NAME"]
_IMPORTERS = frozenset({"import_module", "__import__"})
_LAZY_IMPORT = getattr(types, "LazyImportType", None)  # Python 3.15
_ATTRIBUTE = ("LOAD_ATTR", "LOAD_METHOD")
_ITEM_WRITES = ("STORE_SUBSCR", "DELETE_SUBSCR")
_MUTATORS = re.compile(
    "add|append(left)?|clear|discard|extend|insert|pop(item|left)?|put|remove|setdefault|update"
    "|(manual_)?seed|set_?state"
)
_EVALUATORS = frozenset(["eval", "exec", "evaluate", "globals"])
_WORD = re.compile(r"[^\W\d]\w*")
_QUERY_VARIABLE = re.compile(r"(?<!\w)@([^\W\d]\w*)")
_FORMULA = re.compile(r"[\w)] ?~ ?\w")


@dataclass
class Accesses:
    """What some code does with names."""

    read: set[Path] = field(default_factory=set)
    written: set[Path] = field(default_factory=set)
    """Assigned, or changed in place."""
    assigned: set[str] = field(default_factory=set)
    """Globals that are bound by way of a ``global`` statement."""
    stored: set[str] = field(default_factory=set)
    """Names of the attributes, keys and containers that are changed, on any object."""
    attributes: set[str] = field(default_factory=set)
    """Names of the attributes that are read or imported, on any object."""
    texts: set[str] = field(default_factory=set)
    imports: set[str] = field(default_factory=set)
    """Imported modules; relative ones begin with dots."""
    members: set[str] = field(default_factory=set)
    """The same with each name of ``from ... import``, which may be a module too."""
    globals: dict[str, None] = field(default_factory=dict)
    """All that it refers to, in their order."""
    words: set[str] = field(default_factory=set)
    """The names of all globals, attributes and imports."""
    evaluators: set[str] = field(default_factory=set)
    """The functions by which it may evaluate text."""


@functools.lru_cache(maxsize=MAX_SCANNED)
def scan(code: CodeType, *, nested: bool = True) -> Accesses:
    """Return the accesses of a function, with those of the ``nested`` ones. Do not change them."""
    found, steps = Accesses(words=set(code.co_names)), instructions(code)
    for at, step in enumerate(steps):
        name, value = step.opname, step.argval
        if name in _GLOBAL or name in _GLOBAL_WRITES:
            found.globals[value] = None
        # Without arguments, as in `model.eval()`, a method evaluates no text.
        is_use = name in _GLOBAL or (name in _ATTRIBUTE and "CALL" not in steps[at + 1].opname)
        if is_use and value in _EVALUATORS:
            found.evaluators.add(value)
        if name in _GLOBAL or name == "LOAD_DEREF" or "LOAD_FAST" in name:
            path, is_written = _follow(steps, at)
            if name in _GLOBAL:
                (found.written if is_written else found.read).add(path)
            if is_written:
                found.stored.add(name_of(path[-1]))
        elif name in _GLOBAL_WRITES:
            found.written.add((value,))
            found.assigned.add(value)
        elif name in (*_ATTRIBUTE, "IMPORT_FROM", "LOAD_SUPER_ATTR"):
            found.attributes.add(value)
        elif name == "IMPORT_NAME" and isinstance(level := steps[at - 2].argval, int):
            found.imports.add("." * level + value)
            prefix = "." * level + (value and f"{value}.")
            if isinstance(members := steps[at - 1].argval, tuple):
                found.members.update(prefix + x for x in members)
        elif name in ("LOAD_CONST", "RETURN_CONST"):
            constants = value if isinstance(value, (tuple, frozenset)) else [value]
            found.texts.update(x for x in constants if isinstance(x, str))
    for inner in code.co_consts if nested else ():
        if isinstance(inner, CodeType):
            for name, more in vars(scan(inner)).items():
                getattr(found, name).update(more)
    return found


def instructions(code: CodeType) -> list[dis.Instruction]:
    """Return the instructions of some code, without those that only extend an argument."""
    return [x for x in dis.get_instructions(code) if x.opname != "EXTENDED_ARG"]


def used_globals(code: CodeType, names: dict[str, Any]) -> tuple[str, ...]:
    """Return the globals that code refers to, also in nested functions.

    Lazy imports among ``names`` are resolved, since their proxies cannot be pickled or compared.
    """
    used = tuple(scan(code).globals)
    for name in used if _LAZY_IMPORT else ():
        if type(names.get(name)) is _LAZY_IMPORT:
            with suppress(Exception):  # the task raises it, if it gets there
                names[name] = names[name].resolve()
    return used


def imports_in(code: CodeType, package: str | None) -> Iterator[str]:
    """Yield the full names that the import statements may refer to, also in nested functions."""
    if _IMPORT in code.co_code[::2]:
        found = scan(code, nested=False)
        for name in sorted(found.imports | found.members):
            with suppress(ImportError):
                yield importlib.util.resolve_name(name, package)
    if not _IMPORTERS.isdisjoint(code.co_names):
        texts = (x for x in code.co_consts if isinstance(x, str))
        yield from (x for x in texts if all(map(str.isidentifier, x.split("."))))
    for inner in code.co_consts:
        if isinstance(inner, CodeType):
            yield from imports_in(inner, package)


def operands_of(code: CodeType) -> Iterator[Any]:
    """Yield the names and the constants that code loads, in its order. Those that are
    built into the interpreter come in a list."""
    steps = instructions(code)
    for at, step in enumerate(steps):
        value = code.co_consts[step.arg or 0] if step.opcode in dis.hasconst else step.argval
        if isinstance(value, CodeType):
            yield from operands_of(value)
        elif isinstance(value, str) and at and isinstance(steps[at - 1].argval, CodeType):
            continue  # Python 3.10 loads the name of a nested function
        elif step.opname == "LOAD_COMMON_CONSTANT":
            yield [step.argrepr]
        elif step.opcode in (*dis.hasconst, *dis.hasname) or step.opname == "LOAD_SMALL_INT":
            yield value


def name_of(step: str | tuple[str]) -> str:
    """Return the attribute or key of one step of a path."""
    return step if isinstance(step, str) else step[0]


def _follow(steps: Sequence[dis.Instruction], at: int) -> tuple[Path, bool]:
    """Return the path that begins with the load of a variable, and whether it is written."""
    first = steps[at].argval
    path: Path = (first[-1] if isinstance(first, tuple) else first,)
    while (at := at + 1) + 1 < len(steps):
        step, after = steps[at : at + 2]
        if step.opname in ("STORE_ATTR", "DELETE_ATTR"):
            return (*path, step.argval), True
        if _copies(step) == 1 and after.opname == "LOAD_ATTR":  # x.a += 1
            return (*path, after.argval), True
        if step.opname in _ATTRIBUTE:
            if _is_method(step, after) and _MUTATORS.fullmatch(step.argval):
                return path, True
            if step.argval == "get" and _is_text(after):
                return (*path, (after.argval,)), False
            path = (*path, step.argval)
        elif _is_text(step) and _is_subscript(after):
            path, at = (*path, (step.argval,)), at + 1
        elif _is_text(step) and (after.opname in _ITEM_WRITES or _copies(after) == 2):
            return (*path, (step.argval,)), True
        else:
            break
    return path, _stores_item(steps, at)


def _is_text(step: dis.Instruction) -> bool:
    return step.opname == "LOAD_CONST" and isinstance(step.argval, str)


def _is_subscript(step: dis.Instruction) -> bool:
    return step.opname == "BINARY_SUBSCR" or step.argrepr == "[]"


def _is_method(step: dis.Instruction, after: dis.Instruction) -> bool:
    """Tell ``rng.seed(1)`` from ``config.seed``. Python calls the attributes of imported names like
    plain functions, so for these the name must decide."""
    is_called = step.opname == "LOAD_METHOD" or "NULL" in step.argrepr
    return is_called or after.opname == "PUSH_NULL" or step.argval != "seed"


def _copies(step: dis.Instruction) -> int | None:
    return step.arg if step.opname == "COPY" else {"DUP_TOP": 1, "DUP_TOP_TWO": 2}.get(step.opname)


def _stores_item(steps: Sequence[dis.Instruction], start: int) -> bool:
    """Return True if the code stores or changes an item of the value on top of the stack."""
    depth = 1
    for at in range(start, len(steps)):
        step = steps[at]
        if step.opname in _ITEM_WRITES or _copies(step) == 2:
            return depth == 2
        if step.opname == "STORE_SLICE":
            return depth == 3
        if depth == 1 and step.opname in _ATTRIBUTE and _is_subscript(steps[at - 1]):
            return _is_method(step, steps[at + 1]) and bool(_MUTATORS.fullmatch(step.argval))
        depth += dis.stack_effect(step.opcode, step.arg, jump=False)
        if depth < 1 or step.opname == "SWAP" or "JUMP" in step.opname:
            break
    return False


def words_in(text: str) -> list[str]:
    """Return the identifiers in a text."""
    return _WORD.findall(text)


def globals_in_texts(code: CodeType, names: dict[str, object]) -> list[str]:
    """Return the names that the strings of a function may use as globals.

    Other words than ``@name`` count only in formulas, or if the function or one that it calls
    evaluates text. Otherwise ``row["data"]`` would send the global ``data``.
    """
    own = scan(code)
    values = [names.get(name_of(path[0])) for path in own.read]
    texts = [*own.texts, *(x for x in values if type(x) is str and len(x) <= MAX_EXPRESSION)]
    if not texts:
        return []
    helpers = [x for x in values if type(x) is FunctionType and x.__globals__ is names]
    evaluates = own.evaluators or any(scan(x.__code__).evaluators for x in helpers)
    found: set[str] = set()
    for text in texts:
        found.update(
            (_WORD if evaluates or _FORMULA.search(text) else _QUERY_VARIABLE).findall(text)
        )
    return sorted(x for x in found.difference(code.co_varnames) if not x.startswith("__"))


def cell_value(cell: Any) -> Any:
    """Returns the value of a closure's variable, or ``None`` if it has none yet."""
    try:
        return cell.cell_contents
    except ValueError:
        return None
